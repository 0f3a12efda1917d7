#!/bin/sh
# system.sh TARGET... prints why this system cannot make demo, demo-container or release, and then fails. It compiles
# and downloads nothing. It uses only POSIX, because it must also answer on macOS. The Makefile sets GO and VERSION.
code=0
has() { command -v "$1" >/dev/null 2>&1; }
problem() {
	echo "make $target: $*" >&2
	code=1
}

# Outside the module, go does not download the toolchain of go.mod.
need_go() {
	want=$(sed -n 's/^go 1\.\([0-9]*\).*/\1/p' go.mod)
	fix="install Go 1.$want or later from https://go.dev/dl"
	[ -z "${SUDO_USER:-}" ] || fix="$fix, or keep your PATH: $as_root"
	has "$GO" || { problem "go is not on PATH: $fix"; return; }
	have=$(GOTOOLCHAIN=local "$GO" version | sed -n 's/.* go1\.\([0-9]*\).*/\1/p')
	[ "${have:-0}" -lt "$want" ] || return
	case $(cd / && "$GO" env GOTOOLCHAIN) in
	*auto | go1."$want"*) ;; # it downloads a newer one
	*) problem "Go 1.$have is too old: $fix" ;;
	esac
}

# need_conda PRODUCT PROGRAM... follows the rules of tools/programs.
need_conda() {
	product=$1
	shift
	for tool in micromamba mamba conda "${MAMBA_EXE:-conda}" "${CONDA_EXE:-conda}"; do
		! has "$tool" || return 0
	done
	for program; do
		[ -e "bin/$program" ] || has "$program" || {
			problem "$product is missing: install micromamba, mamba or conda, or put your own $* on PATH"
			return 1
		}
	done
}

need_docker() {
	has docker || { problem "docker is not on PATH: install Docker 20.10 or later, or use make demo"; return; }
	engine=$(timeout 10 docker info --format '{{.OSType}}/{{.Architecture}} {{.SecurityOptions}}' 2>/dev/null)
	case $engine in
	*name=rootless*) problem "Docker is rootless: choose an engine that runs as root, with docker context use" ;;
	linux/x86_64*) ;;
	[a-z]*/*) problem "Docker runs on ${engine%% *}: choose an engine for linux/x86_64, with docker context use" ;;
	*) problem "Docker does not answer: start it, and check that your user may run docker ps. Podman does not work" ;;
	esac
}

need_release_tools() {
	for program in tar sed; do
		$program --version 2>&1 | grep -q "(GNU $program)" || problem "GNU $program is missing: put it first on PATH"
	done
	for program in gzip sha256sum; do
		has $program || problem "$program is missing: install it"
	done
	cas=/etc/ssl/certs/ca-certificates.crt
	[ -s $cas ] || problem "the image needs $cas: install the package ca-certificates, or link your CA bundle there"
}

system=$(uname -s) processor=$(uname -m)
for target; do
	as_root="sudo env \"PATH=\$PATH\" make $target"
	case $target/$system/$processor in
	*/Linux/x86_64 | release/Linux/*) ;;
	release/*)
		problem "the build needs Linux, and this is $system: run it in a Linux VM or container"
		continue
		;;
	*/x86_64 | */amd64)
		problem "the build needs Linux, and this is $system: use a Linux VM," \
			"or a release's command nomad-kubelet dev demo --container"
		continue
		;;
	*)
		problem "the demo's Kubernetes and VM exist only for x86-64, and this is $processor: use an x86-64 machine with Linux"
		continue
		;;
	esac
	need_go
	case $target in
	demo)
		[ "$(id -u)" = 0 ] || problem "Nomad needs root: run $as_root, or use make demo-container"
		has apt-get || problem "the demo gets its packages with apt-get: use Debian or Ubuntu, or make demo-container"
		{ [ -n "${NOMAD_PROGRAM:-}" ] || need_conda Nomad nomad; } &&
			need_conda Kubernetes kube-apiserver kube-controller-manager kube-scheduler kubectl
		;;
	demo-container) need_docker ;;
	release)
		need_release_tools
		need_conda Helm helm
		echo "$VERSION" | grep -qE '^v[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?$' ||
			problem "VERSION=$VERSION is not a version: use for example VERSION=v0.1.0"
		;;
	esac
done
exit $code
