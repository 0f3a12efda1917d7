# Copies the page of nginx into Redis, through both Services.
apiVersion: batch/v1
kind: Job
metadata:
  name: fill-cache
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-delete-policy: hook-succeeded
spec:
  template:
    spec:
      restartPolicy: OnFailure
      containers:
        - name: fill
          image: {{ .Values.image }}
          command:
            - sh
            - -ec
            - |
              page=$(busybox wget -qO- http://web:{{ .Values.apps.web.port }})
              redis-cli -e -h cache set page "$page"
          securityContext: {{ toJson .Values.securityContext }}
