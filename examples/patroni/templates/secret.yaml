{{- $existing := lookup "v1" "Secret" .Release.Namespace .Release.Name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
  annotations:
    helm.sh/resource-policy: keep # like the claims, whose data has these passwords
data:
  {{- range list "superuser" "replication" "restapi" }}
  {{ . }}: {{ dig "data" . (randAlphaNum 24 | b64enc) $existing }}
  {{- end }}
