{{- with .Values.storageClass }}
{{- if .create }}
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .name }}
  labels:
    {{- include "norn.labels" $ | nindent 4 }}
  # Claims outlive the release, and need their class to grow.
  annotations: {helm.sh/resource-policy: keep}
provisioner: {{ .provisioner }}
parameters: {{ .parameters | default dict | toJson }}
# The scheduler chooses the zone, and the volume follows.
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
{{- end }}
{{- end }}
