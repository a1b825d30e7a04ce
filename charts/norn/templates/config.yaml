{{- include "norn.validate" . }}
{{- include "norn.files" (dict "root" . "name" (include "norn.fullname" .)) }}
