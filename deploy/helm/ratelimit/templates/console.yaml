{{- if (.Values.console | default dict).enabled }}
{{- $service := include "ratelimit.objectName" . }}
{{- $name := printf "%s-console" $service }}
# The console has no login. Its pages are on loopback, so only "kubectl port-forward" reaches them.
# The kubelet cannot reach them either, so it has no probes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  replicas: 1
  selector: {matchLabels: {app: {{ $name }}}}
  template:
    metadata:
      labels: {{ merge (dict "app" $name) (.Values.podLabels | default dict) | toJson }}
      {{- include "ratelimit.podAnnotations" . }}
    spec:
      {{- include "ratelimit.podSettings" . }}
      {{- with .Values.extraInitContainers }}
      initContainers: {{ toJson . }}
      {{- end }}
      containers:
      - name: console
        {{- include "ratelimit.image" . }}
        args:
        - console
        - {{ $service }}.{{ include "ratelimit.serviceDomain" . }}:9090
        - --listen=127.0.0.1:9091
        {{- include "ratelimit.policyArgs" . }}
        {{- include "ratelimit.redisArgs" . }}
        {{- /* Of the flags for Redis, only "serve" has --redis-connections. */}}
        {{- range .Values.flags }}
        {{- if and (regexMatch "^--(redis|sentinel)" .) (not (hasPrefix "--redis-connections" .)) }}
        - {{ . | quote }}
        {{- end }}
        {{- end }}
        {{- if .Values.monitoring.enabled }}
        # An older image ignores this variable, but would reject the flag --metrics. The port has no pages.
        env: {{ prepend (.Values.env | default list) (dict "name" "RATELIMIT_METRICS" "value" ":9092") | toJson }}
        ports: [{name: metrics, containerPort: 9092}]
        {{- else if .Values.env }}
        env: {{ toJson .Values.env }}
        {{- end }}
        {{- include "ratelimit.containerSettings" . }}
      {{- range .Values.extraContainers }}
      - {{ toJson . }}
      {{- end }}
      {{- include "ratelimit.volumes" . }}
{{- if .Values.monitoring.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  clusterIP: None
  selector: {app: {{ $name }}}
  ports: [{name: metrics, port: 9092}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
spec:
  podSelector: {matchLabels: {app: {{ $name }}}}
  ingress:
  - ports: [{port: metrics}]
    from: [{namespaceSelector: {}, podSelector: {matchLabels: {app.kubernetes.io/name: prometheus}}}]
{{- end }}
{{- end }}
