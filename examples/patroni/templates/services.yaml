# The primary. Patroni sets the label "role".
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  selector:
    {{- include "patroni.labels" . | nindent 4 }}
    role: master
  ports:
    - {name: postgresql, port: 5432, targetPort: postgresql}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "patroni.labels" . | nindent 4 }}
  ports:
    - {name: postgresql, port: 5432}
