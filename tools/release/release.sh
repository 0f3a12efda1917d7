#!/usr/bin/env bash
# Builds the files of a release into $DIST. `make release` sets the variables, and checks the system.
set -euo pipefail
for format in $PACKAGES; do
	if ! [[ $format =~ ^(deb|rpm)$ ]]; then
		echo "PACKAGES=$PACKAGES has an unknown format: use deb, rpm, both or none" >&2
		exit 1
	fi
done
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
out=$work/out
mkdir -p "$out" "$DIST"
archive() { tar --sort=name --owner=0 --group=0 --numeric-owner -ca "$@"; }

cp -r deploy/kubernetes "$work/chart"
sed -i "s|^  repository: .*|  repository: $IMAGE|" "$work/chart/values.yaml"
bin/helm package "$work/chart" --version "${VERSION#v}" --app-version "$VERSION" --destination "$out" >/dev/null

# compile OS ARCH ARGUMENT... builds programs into $dir.
compile() { GOOS=$1 GOARCH=$2 go build $RELEASE_FLAGS -ldflags "-s -w -X main.version=$VERSION" -o "$dir/" "${@:3}"; }

# build OS ARCH PACKAGES creates $dir, and builds the programs of an archive into it.
build() {
	echo "Building for $1/$2"
	name=nomad-kubelet_${VERSION}_$1_$2
	dir=$work/$name
	mkdir -p "$dir/sbom"
	compile "$@"
}

# describe PROGRAM VERSION writes the SBOM of a program in $dir.
describe() { bin/cyclonedx-gomod bin -json -std -version "$2" -output "$dir/sbom/${1%.exe}.cdx.json" "$dir/$1"; }

pack() {
	cp "$out"/*.tgz "$dir/chart.tgz"
	cp -r LICENSE ./*.md docs examples deploy "$dir/"
	archive --exclude='*.go' -f "$out/$name.tar.gz" -C "$work" "$name"
}

add_plugin() {
	ln -s nomad-kubelet "$dir/kubectl-nomad"
	printf '#!/bin/sh\nexec kubectl-nomad __complete "$@"\n' >"$dir/kubectl_complete-nomad"
	chmod +x "$dir/kubectl_complete-nomad"
}

# etcd is for `nomad-kubelet dev`.
add_etcd() {
	local module=go.etcd.io/etcd/server/v3 pin=-modfile=internal/cli/programs/etcd.mod
	GOOS=linux GOARCH=$1 go build $pin $RELEASE_FLAGS -ldflags "-s -w" -o "$dir/etcd" $module
	describe etcd "$(go list $pin -m -f '{{.Version}}' $module)"
	install -m644 "$(go list $pin -m -f '{{.Dir}}' $module)/LICENSE" "$dir/LICENSE.etcd"
}

# package ARCH builds the packages for Nomad clients from the programs in $dir.
package() {
	local format files=()
	for format in $PACKAGES; do
		files+=("$out/nomad-kubelet-client_${VERSION}_linux_$1.$format")
	done
	[ ${#files[@]} = 0 ] || go -C tools/release/packages run . -version "$VERSION" -arch "$1" -programs "$dir" "${files[@]}"
}

programs=()
for arch in $ARCHS; do
	build linux "$arch" ./cmd/...
	GOAMD64=v1 compile linux amd64 ./cmd/nomad-kubelet-guest # it runs inside VMs, which are x86-64 on every client
	for program in $(ls cmd); do
		describe "$program" "$VERSION"
	done
	add_plugin
	add_etcd "$arch"
	pack
	# The image and the packages get the programs in $dir. They have no use for `nomad-kubelet dev`.
	compile linux "$arch" -tags nodev ./cmd/nomad-kubelet
	package "$arch"
	programs+=("$arch=$dir")
done

for platform in $CLI_PLATFORMS; do
	build "${platform%/*}" "${platform#*/}" ./cmd/nomad-kubelet
	if [[ $platform = windows/* ]]; then
		describe nomad-kubelet.exe "$VERSION"
		cp "$dir/nomad-kubelet.exe" "$dir/kubectl-nomad.exe" # symbolic links need extra rights on Windows
	else
		describe nomad-kubelet "$VERSION"
		add_plugin
	fi
	pack
done

go -C tools/release run . -layout "$work/image" -name "$IMAGE:$VERSION" -push="${PUSH:-0}" "${programs[@]}"
archive -f "$out/nomad-kubelet_${VERSION}_image.tar" -C "$work/image" blobs index.json oci-layout

(cd "$out" && sha256sum nomad-kubelet* | tee SHA256SUMS)
mv "$out"/* "$DIST/"
