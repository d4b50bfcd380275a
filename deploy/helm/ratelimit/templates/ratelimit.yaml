{{- $name := .Release.Name }}
{{- $redis := printf "%s-redis" $name }}
{{- /* With "helm upgrade --reuse-values", values that the installed chart lacks have no defaults. */}}
{{- $http := .Values.http | default dict }}
{{- $httpPort := $http.port | default 8082 }}
{{- $autoscaling := .Values.autoscaling | default dict }}
{{- $teams := .Values.teamConfigMaps | default dict }}
{{- $annotations := dict "checksum/policies" (sha256sum .Values.policies) }}
{{- /* Without this, older Cluster Autoscalers keep the node of a pod with an emptyDir. */}}
{{- $evictable := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "policy-cache" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  {{- if not $autoscaling.enabled }}
  replicas: {{ .Values.replicas }}
  {{- end }}
  selector: {matchLabels: {app: {{ $name }}}}
  # Envoy looks the replicas up every five seconds. It must know the new ones before the old ones go.
  minReadySeconds: 10
  strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 100%}}
  template:
    metadata:
      labels: {{ merge (dict "app" $name) (.Values.podLabels | default dict) | toJson }}
      # New policies get new replicas, which is faster than Kubernetes updates their file. With a mistake, the old ones stay.
      annotations: {{ merge $annotations (.Values.podAnnotations | default dict) $evictable | toJson }}
    spec:
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- include "ratelimit.scheduling" .Values }}
      automountServiceAccountToken: false
      enableServiceLinks: false            # variables RATELIMIT_... are flags of the service
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
      {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
      - topologyKey: {{ . }}
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
        labelSelector: {matchLabels: {app: {{ $name }}}}
      {{- end }}
      {{- with .Values.extraInitContainers }}
      initContainers: {{ toJson . }}
      {{- end }}
      containers:
      - name: ratelimit
        {{- if not .Values.image }}
        # This image is not published. Replace it with your own: see the project's docs/install/kubernetes.md.
        {{- end }}
        image: {{ .Values.image | default (printf "ghcr.io/honestlimit/ratelimit:%s" .Chart.AppVersion) }}
        {{- with .Values.imagePullPolicy }}
        imagePullPolicy: {{ . }}
        {{- end }}
        args:
        - serve
        - --policies=/etc/ratelimit
        {{- range .Values.extraPolicyPaths }}
        - {{ printf "--policies=%s" . | quote }}
        {{- end }}
        - --grpc=:8081
        - --admin=:9090
        {{- if $http.enabled }}
        - --http=:{{ $httpPort }}
        {{- end }}
        {{- if .Values.redis.url }}
        - --redis={{ .Values.redis.url }}
        {{- else }}
        {{- $host := printf "%s-%%d.%s.%s.svc.cluster.local" $redis $redis .Release.Namespace }}
        - --redis=sentinel://{{ printf $host 0 }},{{ printf $host 1 }},{{ printf $host 2 }}/mymaster
        - --redis-username=ratelimit
        - --redis-password-file=/passwords/redis
        - --sentinel-username=ratelimit
        - --sentinel-password-file=/passwords/sentinel
        {{- end }}
        {{- range .Values.flags }}
        - {{ . | quote }}
        {{- end }}
        env:
        # An older image ignores this variable, but would reject the flag --policy-cache.
        - {name: RATELIMIT_POLICY_CACHE, value: /var/cache/ratelimit/policies}
        {{- range .Values.env }}
        - {{ toJson . }}
        {{- end }}
        ports:
        - {name: grpc, containerPort: 8081}
        - {name: admin, containerPort: 9090}
        {{- if $http.enabled }}
        - {name: http, containerPort: {{ $httpPort }}}
        {{- end }}
        # No probe needs Redis: the service decides without it. Loading the policies may take five minutes.
        startupProbe: {httpGet: {path: /healthz, port: admin}, periodSeconds: 2, failureThreshold: 150}
        readinessProbe: {httpGet: {path: /readyz, port: admin}, periodSeconds: 5}
        livenessProbe: {httpGet: {path: /healthz, port: admin}}
        {{- if semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version }}
        lifecycle: {preStop: {sleep: {seconds: 7}}} # A drain does not wait for minReadySeconds.
        {{- end }}
        resources: {{ toJson .Values.resources }}
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
        volumeMounts:
        - {name: policies, mountPath: /etc/ratelimit}
        {{- range $i, $directory := keys $teams | sortAlpha }}
        - {name: policy-team-{{ $i }}, mountPath: /etc/ratelimit/{{ $directory }}}
        {{- end }}
        - {name: policy-cache, mountPath: /var/cache/ratelimit}
        {{- if not .Values.redis.url }}
        - {name: passwords, mountPath: /passwords}
        {{- end }}
        {{- range .Values.secrets }}
        - {name: {{ . }}, mountPath: /secrets/{{ . }}}
        {{- end }}
        {{- range .Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
      {{- range .Values.extraContainers }}
      - {{ toJson . }}
      {{- end }}
      volumes:
      {{- if .Values.policyConfigMaps }}
      # File names begin with the ConfigMap's name, because Kubernetes silently keeps only one of two files with the same name.
      - name: policies
        projected:
          sources:
          - configMap: {name: {{ $name }}}
          {{- range $map := .Values.policyConfigMaps }}
          - configMap:
              name: {{ quote $map.name }}
              items:
              {{- range $map.keys }}
              - {key: {{ quote . }}, path: {{ printf "%s_%s" $map.name . | quote }}}
              {{- end }}
          {{- end }}
      {{- else }}
      - {name: policies, configMap: {name: {{ $name }}}}
      {{- end }}
      {{- /* Volumes are numbered, because a directory's name need not be a valid name for one. */}}
      {{- range $i, $directory := keys $teams | sortAlpha }}
      - {name: policy-team-{{ $i }}, configMap: {name: {{ get $teams $directory | quote }}, optional: true}}
      {{- end }}
      - {name: policy-cache, emptyDir: {}}
      {{- if not .Values.redis.url }}
      - name: passwords
        secret:
          secretName: {{ .Values.redis.passwords | default $redis }}
          items:
          - {key: RATELIMIT_REDIS_PASSWORD, path: redis}
          - {key: RATELIMIT_SENTINEL_PASSWORD, path: sentinel}
      {{- end }}
      {{- range .Values.secrets }}
      - {name: {{ . }}, secret: {secretName: {{ . }}}}
      {{- end }}
      {{- range .Values.extraVolumes }}
      - {{ toJson . }}
      {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
# The service loads a change that is made here within a minute or two, without a restart.
data:
  policies.yaml: |
    {{- .Values.policies | nindent 4 }}
---
# Without an address of its own, so that Envoy sees every replica and not one for all.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  clusterIP: None
  selector: {app: {{ $name }}}
  ports:
  - {name: grpc, port: 8081}
  - {name: admin, port: 9090}
  {{- if $http.enabled }}
  - {name: http, port: {{ $httpPort }}}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: {{ $name }}}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
spec:
  podSelector: {matchLabels: {app: {{ $name }}}}
  ingress:
  - ports: [{port: grpc}]
    from: {{ toJson .Values.clients }}
  {{- if $http.enabled }}
  - ports: [{port: http}]
    from: {{ toJson ($http.clients | default .Values.clients) }}
  {{- end }}
  # Prometheus. The admin port has no login.
  - ports: [{port: admin}]
    from: [{namespaceSelector: {}, podSelector: {matchLabels: {app.kubernetes.io/name: prometheus}}}]
{{- if $autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}}
  minReplicas: {{ $autoscaling.minReplicas | default 2 }}
  maxReplicas: {{ $autoscaling.maxReplicas | default 6 }}
  metrics:
  - type: Resource
    resource:
      name: cpu
      target: {type: Utilization, averageUtilization: {{ $autoscaling.targetCPUUtilizationPercentage | default 70 }}}
{{- end }}
