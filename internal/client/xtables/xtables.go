// Package xtables chooses between iptables-nft and iptables-legacy.
//
// Each has its own rules, and a packet must pass both. So the choice follows the kernel, and not the program iptables.
// In kube-proxy's image, that program is a wrapper which fails if the root file system is read-only.
package xtables

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/coreos/go-iptables/iptables"
	"github.com/google/nftables"
)

const nft, legacy, plain = "iptables-nft", "iptables-legacy", "iptables"

func found(program string) bool {
	_, err := exec.LookPath(program)
	return err == nil
}

// Installed reports whether the machine has any program of iptables.
func Installed() bool { return found(nft) || found(legacy) || found(plain) }

// Each calls visit with each installed program whose rules can have the chain. It continues after an error.
func Each(table, chain string, visit func(*iptables.IPTables) error) error {
	var errs []error
	for _, program := range programs(table, chain) {
		ipt, err := iptables.New(iptables.Path(program), iptables.Timeout(5))
		if err == nil {
			err = visit(ipt)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s, chain %s: %w", program, chain, err))
		}
	}
	return errors.Join(errs...)
}

func programs(table, chain string) (names []string) {
	if !found(nft) && !found(legacy) && found(plain) {
		return []string{plain}
	}
	_, err := new(nftables.Conn).ListChain(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: table}, chain)
	if err == nil && found(nft) {
		names = append(names, nft)
	}
	// iptables-legacy would create a missing table. Without its kernel module, this file does not exist.
	tables, _ := os.ReadFile("/proc/thread-self/net/ip_tables_names")
	if slices.Contains(strings.Fields(string(tables)), table) && found(legacy) {
		names = append(names, legacy)
	}
	return names
}
