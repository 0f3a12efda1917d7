# The image of `nomad-kubelet dev up --container`, which builds it. See docs/dev/container.md.
#
# The build context has two directories:
#   own/    the Linux programs nomad-kubelet, nomad-kubelet-agent, nomad-kubelet-runtime and nomad-kubelet-guest
#   other/  etcd, gVisor's runsc if you have it, and programs that replace those from conda-forge
#
# The layers that change most often come last.

ARG DEBIAN=debian:12-slim
ARG MICROMAMBA=mambaorg/micromamba:2.3.2

FROM $MICROMAMBA AS conda
USER root
# These are the versions of internal/cli/programs. Later packages of Nomad are not open source.
ARG KUBERNETES=1.34.3
ARG COREDNS=1.8.4
# conda-forge has CoreDNS only for x86-64. Without it, the cluster has no Services.
RUN set -e; \
    dns=; [ "$(uname -m)" != x86_64 ] || dns=coredns; \
    micromamba create --yes --quiet --root-prefix /tmp/mamba --prefix /tmp/env --override-channels \
        --channel conda-forge nomad==1.6.3 ${dns:+coredns==$COREDNS} \
        kubernetes-server==$KUBERNETES kubernetes-node==$KUBERNETES kubernetes-client==$KUBERNETES; \
    mkdir /programs; cd /tmp/env/bin; \
    cp nomad kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubectl $dns /programs; \
    cd /; rm -r /tmp/mamba /tmp/env

FROM $DEBIAN
# The demo VM is made from the two packages in /usr/share/nomad-kubelet-dev, so that a start needs no network.
RUN set -e; \
    export DEBIAN_FRONTEND=noninteractive; \
    apt-get update -q; \
    apt-get install -q -y --no-install-recommends busybox-static ca-certificates containernetworking-plugins \
        docker.io iproute2 iptables nftables procps qemu-system-x86 qemu-utils swtpm; \
    mkdir /usr/share/nomad-kubelet-dev; cd /usr/share/nomad-kubelet-dev; \
    if [ "$(uname -m)" = x86_64 ]; then \
        apt-get install -q -y --no-install-recommends dosfstools mtools syslinux syslinux-common; \
        apt-get -o APT::Sandbox::User=root download qemu-guest-agent \
            "$(apt-cache depends linux-image-cloud-amd64 | sed -n 's/^ *Depends: linux-image-/linux-image-/p')"; \
        mv linux-image-*.deb linux-image-cloud-amd64.deb; mv qemu-guest-agent_*.deb qemu-guest-agent.deb; \
    fi; \
    apt-get clean; rm -rf /var/lib/apt/lists/*
COPY --from=conda /programs/ /usr/local/bin/

# With the variable "container", the inner Docker leaves the AppArmor profiles of the machine alone.
ENV container=docker KUBECONFIG=/var/container/.dev/kubeconfig
WORKDIR /var/container
LABEL nomad-kubelet.io/dev-image=true

COPY other/ /usr/local/bin/
COPY own/ /usr/local/bin/
