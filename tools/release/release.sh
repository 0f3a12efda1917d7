#!/usr/bin/env bash
# Builds the files of a release into $DIST. `make release` sets the variables.
set -euo pipefail
if ! [[ $VERSION =~ ^v[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?$ ]]; then
	echo "VERSION=$VERSION is not a version: use for example VERSION=v0.1.0" >&2
	exit 1
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
out=$work/out
mkdir -p "$out" "$DIST"
archive() { tar --sort=name --owner=0 --group=0 --numeric-owner -ca "$@"; }

cp -r deploy/kubernetes "$work/chart"
sed -i "s|^  repository: .*|  repository: $IMAGE|" "$work/chart/values.yaml"
bin/helm package "$work/chart" --version "${VERSION#v}" --app-version "$VERSION" --destination "$out" >/dev/null

programs=()
for arch in $ARCHS; do
	echo "Building for linux/$arch"
	name=nomad-kubelet_${VERSION}_linux_$arch
	dir=$work/$name
	mkdir -p "$dir/sbom"
	GOOS=linux GOARCH=$arch go build $RELEASE_FLAGS -ldflags "-s -w -X main.version=$VERSION" -o "$dir/" ./cmd/...
	for program in $(ls cmd); do
		bin/cyclonedx-gomod bin -json -std -version "$VERSION" -output "$dir/sbom/$program.cdx.json" "$dir/$program"
	done
	ln -s nomad-kubelet "$dir/kubectl-nomad"
	printf '#!/bin/sh\nexec kubectl-nomad __complete "$@"\n' >"$dir/kubectl_complete-nomad"
	chmod +x "$dir/kubectl_complete-nomad"
	cp "$out"/*.tgz "$dir/chart.tgz"
	cp -r LICENSE ./*.md docs examples deploy "$dir/"
	archive --exclude='*.go' -f "$out/$name.tar.gz" -C "$work" "$name"
	programs+=("$arch=$dir")
done

go -C tools/release run . -layout "$work/image" -name "$IMAGE:$VERSION" -push="${PUSH:-0}" "${programs[@]}"
archive -f "$out/nomad-kubelet_${VERSION}_image.tar" -C "$work/image" blobs index.json oci-layout

(cd "$out" && sha256sum nomad-kubelet* | tee SHA256SUMS)
mv "$out"/* "$DIST/"
