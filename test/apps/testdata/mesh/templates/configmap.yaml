apiVersion: v1
kind: ConfigMap
metadata:
  name: nginx
data:
  common.conf: |
    daemon off;
    pid /tmp/nginx.pid;
    error_log stderr;
    events {}
  web.conf: |
    include common.conf;
    http {
      access_log /dev/stdout;
      {{- range list "client_body" "proxy" "fastcgi" "uwsgi" "scgi" }}
      {{ . }}_temp_path /tmp/{{ . }};
      {{- end }}
      server {
        listen 127.0.0.1:{{ .Values.apps.web.port }};
        return 200 "hello from $hostname";
      }
    }
  {{- range $name, $app := .Values.apps }}
  {{ $name }}-proxy.conf: |
    load_module /usr/lib/nginx/modules/ngx_stream_module.so;
    include common.conf;
    stream {
      log_format calls "port $server_port from $remote_addr: $status";
      access_log /dev/stdout calls;
      server { listen 15006; proxy_pass 127.0.0.1:{{ $app.port }}; }
      server { listen 15001; proxy_pass {{ $app.peer }}:{{ (get $.Values.apps $app.peer).port }}; }
      server { listen 15021; return ready; }
    }
  {{- end }}
