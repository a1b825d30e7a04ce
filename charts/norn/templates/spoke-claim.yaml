{{- /* A spoke stays a Deployment, so that no upgrade runs two of them, whichever tool applies it. */}}
{{- if include "norn.hasSpokeClaim" . }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (printf "%s-backlog" (include "norn.fullname" .)) "component" "standalone") | nindent 2 }}
spec:
  {{- include "norn.claimSpec" (include "norn.wantedClaim" (dict "root" . "component" "standalone") | fromJson) | nindent 2 }}
{{- end }}
