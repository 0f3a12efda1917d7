// The version of etcd for development clusters. To change it, run: go get -modfile=internal/cli/programs/etcd.mod
module etcd

go 1.26.0

require go.etcd.io/etcd/server/v3 v3.6.16
