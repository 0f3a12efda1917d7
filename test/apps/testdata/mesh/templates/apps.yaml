{{- range $name, $app := .Values.apps }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  selector: {app: {{ $name }}}
  ports:
    - {port: {{ $app.port }}, targetPort: app}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  replicas: {{ $app.replicas }}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {app: {{ $name }}}
    spec:
      initContainers:
        - name: redirect
          image: {{ $.Values.image }}
          command:
            - sh
            - -ec
            - |
              iptables-nft -t nat -A PREROUTING -p tcp ! --dport 15021 -j REDIRECT --to-ports 15006
              iptables-nft -t nat -A OUTPUT -m owner --uid-owner {{ $.Values.proxyUser }} -j RETURN
              iptables-nft -t nat -A OUTPUT -p tcp ! -o lo -j REDIRECT --to-ports 15001
          securityContext:
            runAsUser: 0
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL], add: [NET_ADMIN, NET_RAW]}
        - name: proxy
          image: {{ $.Values.image }}
          restartPolicy: Always
          command: [nginx, -e, stderr, -c, /config/{{ $name }}-proxy.conf]
          securityContext: {{ set (deepCopy $.Values.securityContext) "runAsUser" $.Values.proxyUser | toJson }}
          startupProbe: {tcpSocket: {port: 15021}, periodSeconds: 1, failureThreshold: 120}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: proxy, mountPath: /tmp}
      containers:
        - name: app
          image: {{ $.Values.image }}
          command: {{ toJson $app.command }}
          securityContext: {{ toJson $.Values.securityContext }}
          ports:
            - {name: app, containerPort: {{ $app.port }}}
          readinessProbe: {{ merge (dict "periodSeconds" 2 "timeoutSeconds" 5) $app.probe | toJson }}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: config, configMap: {name: nginx}}
        - {name: proxy, emptyDir: {medium: Memory}}
        - {name: tmp}
{{- end }}
