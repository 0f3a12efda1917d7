// Command testcsi runs the CSI driver of the tests on one node.
package main

import (
	"flag"
	"log"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab/weedcsi"
)

func main() {
	var p weedcsi.Plugin
	flag.TextVar(&p.Filer.Address, "filer", netip.AddrPort{}, "HTTP address of the filer")
	flag.StringVar(&p.Weed, "weed", "weed", "the program of SeaweedFS")
	flag.StringVar(&p.Node, "node", "", "name of the node")
	flag.StringVar(&p.Dir, "dir", "", "directory for the state")
	logFile := flag.String("log", "/dev/stderr", "file for the log")
	endpoint := flag.String("endpoint", os.Getenv("CSI_ENDPOINT"), "the Unix socket")
	nomadID := flag.String("nomad-plugin", "", "ID in the task's csi_plugin block, if it has one")
	flag.Parse()
	out, err := os.OpenFile(*logFile, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		log.Fatal(err)
	}
	p.Log = log.New(out, "", log.Lmicroseconds)
	socket := strings.TrimPrefix(*endpoint, "unix://")
	if *nomadID != "" {
		// Nomad sends paths inside a container, which raw_exec does not have. The socket is csi/plugins/ALLOC/csi.sock.
		p.Root = filepath.Join(socket, "../../../monolith", *nomadID)
	}
	p.Log.Fatal(p.Serve(socket))
}
