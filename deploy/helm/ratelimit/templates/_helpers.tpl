{{- /* The scheduling fields of a pod, from .Values or .Values.redis. */}}
{{- define "ratelimit.scheduling" }}
      {{- range $field, $value := pick . "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
      {{- if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
{{- end }}
