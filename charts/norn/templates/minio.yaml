{{- if .Values.minio.enabled }}
{{- $name := include "norn.minio" . }}
{{- $key := printf "%s/%s" .Release.Namespace $name | sha256sum | trunc 40 }}
{{- if not .Values.objectStore.existingSecret }}
# Known to whoever can read this chart: a store for trials.
apiVersion: v1
kind: Secret
metadata:
  {{- include "norn.metadata" (dict "root" . "name" $name "component" "minio") | nindent 2 }}
stringData:
  AWS_ACCESS_KEY_ID: norn
  AWS_SECRET_ACCESS_KEY: {{ $key }}
---
{{- end }}
apiVersion: v1
kind: Service
metadata:
  {{- include "norn.metadata" (dict "root" . "name" $name "component" "minio") | nindent 2 }}
spec:
  selector:
    {{- include "norn.selector" . | nindent 4 }}
    app.kubernetes.io/component: minio
  ports:
    - {name: s3, port: 9000}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "norn.metadata" (dict "root" . "name" $name "component" "minio") | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: 1
  selector:
    matchLabels:
      {{- include "norn.selector" . | nindent 6 }}
      app.kubernetes.io/component: minio
  template:
    metadata:
      labels:
        {{- include "norn.selector" . | nindent 8 }}
        app.kubernetes.io/component: minio
    spec:
      automountServiceAccountToken: false
      {{- include "norn.podBasics" (dict "root" . "values" .Values.minio) | nindent 6 }}
      containers:
        - name: minio
          image: {{ .Values.minio.image | quote }}
          args:
            {{- toYaml .Values.minio.args | nindent 12 }}
          env:
            {{- range $variable, $of := dict "MINIO_ROOT_USER" "AWS_ACCESS_KEY_ID" "MINIO_ROOT_PASSWORD" "AWS_SECRET_ACCESS_KEY" }}
            - {name: {{ $variable }}, valueFrom: {secretKeyRef: {name: {{ include "norn.bucketSecret" $ }}, key: {{ $of }}}}}
            {{- end }}
          ports:
            - {name: s3, containerPort: 9000}
          readinessProbe:
            tcpSocket: {port: s3}
          livenessProbe:
            tcpSocket: {port: s3}
            failureThreshold: 6
          {{- include "norn.resources" (.Values.minio.resources | default dict) | nindent 10 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            # A bucket is a directory of the disk: to mount it makes it.
            - {name: data, mountPath: /bucket, subPath: {{ .Values.objectStore.bucket }}}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
  {{- include "norn.claimTemplates" (dict "root" . "component" "minio" "name" "data") | nindent 2 }}
{{- end }}
