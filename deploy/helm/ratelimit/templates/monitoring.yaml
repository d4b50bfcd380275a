{{- if .Values.monitoring.enabled }}
{{- $name := include "ratelimit.objectName" . }}
{{- $console := printf "%s-console" $name }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector: {matchLabels: {app: {{ $name }}}}
  endpoints: [{port: admin, interval: 15s}] # often enough for an alert within a minute
{{- if (.Values.console | default dict).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $console }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector: {matchLabels: {app: {{ $console }}}}
  # With the job of the replicas, the console's problems belong to the same installation.
  endpoints: [{port: metrics, interval: 15s, relabelings: [{action: replace, targetLabel: job, replacement: {{ quote $name }}}]}]
{{- end }}
{{- /* The rules see only this release, so that another one neither hides nor repeats its alerts. */}}
{{- $groups := (.Files.Get "files/prometheus/ratelimit.rules.yaml" | fromYaml).groups }}
{{- $release := printf "namespace=%q, job=%q" .Release.Namespace $name }}
{{- range $groups }}
{{- range .rules }}
{{- $_ := set . "expr" (regexReplaceAll `\b(up|ratelimit[_:][a-z0-9_:]+)\b` .expr (printf "${1}{%s}" $release) | replace "}{" ", ") }}
{{- end }}
{{- end }}
{{- /* The statistics of a proxy do not say which release it calls, so the rules add that label. */}}
{{- $envoyGroups := (.Files.Get "files/prometheus/envoy.rules.yaml" | fromYaml).groups }}
{{- $installation := printf "%s/%s" .Release.Namespace $name }}
{{- $proxies := "" }}
{{- range $label, $pattern := .Values.monitoring.envoySelector }}
{{- $proxies = printf "%s%s=~%q, " $proxies $label $pattern }}
{{- end }}
{{- range $envoyGroups }}
{{- range .rules }}
{{- $expr := regexReplaceAll `\bratelimit:[a-z0-9_:]+` .expr (printf "${0}{installation=%q}" $installation) }}
{{- $_ := set . "expr" ($expr | replace "{__name__" (printf "{%s__name__" $proxies)) }}
{{- $_ := set . "labels" (merge (dict "installation" $installation) (.labels | default dict)) }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  groups:
  {{- concat $groups $envoyGroups | toYaml | nindent 2 }}
{{- with .Files.Glob "files/grafana/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboards
  labels: {grafana_dashboard: "1"}         # what the sidecar of Grafana's chart looks for
  annotations: {kustomize.toolkit.fluxcd.io/substitute: disabled} # Flux would replace the variables of Grafana.
data:
  {{- .AsConfig | nindent 2 }}
{{- end }}
{{- end }}
