{{- if .Values.recovery.takeOverBucket }}
# Agrees that a new cluster, with empty disks, goes on with the blocks of a lost one. It waits 30 s for that cluster's heartbeat, and fails if one comes.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "norn.metadata" (dict "root" . "name" (printf "%s-recover-%d" (include "norn.fullname" .) .Release.Revision) "component" "recovery") | nindent 2 }}
spec:
  backoffLimit: 3
  template:
    metadata:
      labels:
        {{- include "norn.selector" . | nindent 8 }}
        app.kubernetes.io/component: recovery
    spec:
      restartPolicy: Never
      serviceAccountName: {{ include "norn.account" (dict "root" . "role" "ingester") }}
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: recover
          image: "{{ .Values.image.repository }}:{{ default .Chart.AppVersion .Values.image.tag }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [recover, bucket, --objstore.config-file=/etc/norn/config/objstore.yml, --yes]
          {{- with include "norn.bucketSecret" . }}
          envFrom:
            - secretRef: {name: {{ . }}}
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 512Mi}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/norn/config}
      volumes:
        - {name: config, configMap: {name: {{ include "norn.fullname" . }}}}
{{- end }}
