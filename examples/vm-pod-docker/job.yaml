# A Job that builds and runs an image with its own Docker (docs/pods/vm-pods.md).
apiVersion: batch/v1
kind: Job
metadata:
  name: build
spec:
  backoffLimit: 0
  template:
    spec:
      # The class also sends the pod to a virtual node.
      runtimeClassName: nomad-vm-pod
      restartPolicy: Never
      automountServiceAccountToken: false
      initContainers:
        - name: docker
          image: docker:28-dind
          args: [dockerd, --host=unix:///socket/docker.sock]
          # A sidecar: it stops when the build has ended.
          restartPolicy: Always
          # This is a right in the pod's VM, and none on the Nomad client.
          securityContext: {privileged: true}
          resources:
            limits: {memory: 512Mi}
          volumeMounts:
            - {name: socket, mountPath: /socket}
            - {name: images, mountPath: /var/lib/docker}
      containers:
        - name: build
          image: docker:28-cli
          env: [{name: DOCKER_HOST, value: "unix:///socket/docker.sock"}]
          command: [sh, -ec]
          args:
            - |
              until docker version >/dev/null 2>&1; do sleep 5; done
              # The new image has this container's shell, so that the build needs no registry.
              mkdir /tmp/context; cd /tmp/context; cp -a /bin /lib .
              cat >Dockerfile <<END
              FROM scratch
              COPY . /
              RUN echo built and run in a VM pod >/greeting
              CMD ["/bin/cat", "/greeting"]
              END
              docker build --quiet --tag greeting .
              docker run --rm greeting
          resources:
            limits: {memory: 256Mi}
          volumeMounts: [{name: socket, mountPath: /socket}]
      volumes:
        - {name: socket, emptyDir: {}}
        - {name: images, emptyDir: {}}
