# The image of `nomad-kubelet dev up --container`, which builds it. See docs/dev/container.md.
#
# The build context has the scripts of this directory, and two directories:
#   own/    the Linux programs nomad-kubelet, nomad-kubelet-agent, nomad-kubelet-runtime and nomad-kubelet-guest
#   other/  etcd, gVisor's runsc if you have it, and programs that replace those from conda-forge
#
# The layers that change most often come last.

ARG DEBIAN=debian:13-slim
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
        kubernetes-server=$KUBERNETES kubernetes-node=$KUBERNETES kubernetes-client=$KUBERNETES; \
    mkdir /programs; cd /tmp/env/bin; \
    cp nomad kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubectl $dns /programs; \
    cd /; rm -r /tmp/mamba /tmp/env

FROM $DEBIAN
# The demo VM is made from the packages in this directory, so that a start needs no network.
WORKDIR /usr/share/nomad-kubelet-dev
COPY *.sh ./
# Debian 13 has the program docker in a package of its own, which Debian 12 lacks.
RUN set -e; \
    export DEBIAN_FRONTEND=noninteractive; \
    apt-get update -q; \
    apt-get install -q -y --no-install-recommends busybox-static ca-certificates containernetworking-plugins \
        docker.io dosfstools iproute2 iptables mtools netbase nftables ovmf procps qemu-system-x86 qemu-utils swtpm; \
    command -v docker || apt-get install -q -y --no-install-recommends docker-cli; \
    [ "$(uname -m)" != x86_64 ] || sh guest-packages.sh; \
    apt-get clean; rm -rf /var/lib/apt/lists/*
COPY --from=conda /programs/ /usr/local/bin/

# With the variable "container", the inner Docker leaves the AppArmor profiles of the machine alone.
ENV container=docker KUBECONFIG=/var/container/.dev/kubeconfig
WORKDIR /var/container
LABEL nomad-kubelet.io/dev-image=true

RUN ln -s nomad-kubelet /usr/local/bin/kubectl-nomad
COPY other/ /usr/local/bin/
COPY own/ /usr/local/bin/
