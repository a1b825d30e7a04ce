{{- if .Values.recovery.takeOverBucket }}
# Agrees that a new cluster, with empty disks, goes on with the blocks of a lost one. It waits 30 s for that cluster's heartbeat, and fails if one comes.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (printf "%s-recover-%d" (include "norn.fullname" .) .Release.Revision) "component" "recovery") | nindent 2 }}
spec:
  backoffLimit: 3
  template:
    {{- $args := list "recover" "bucket" (printf "--objstore.config-file=%s" (include "norn.objstoreFile" .)) "--yes" }}
    {{- $mounts := print (include "norn.configMounts" (dict "root" . "name" (include "norn.fullname" .))) (include "norn.bucketMounts" .) }}
    {{- include "norn.commandPod" (dict "root" . "component" "recovery" "args" $args "mounts" $mounts "usesBucket" true) | nindent 4 }}
{{- end }}
