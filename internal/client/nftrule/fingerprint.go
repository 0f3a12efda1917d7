package nftrule

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Fingerprint returns a checksum of the kernel's table with this family and name, or "" if there is none. It changes
// with each write to the table, except to the elements of a set. The table must have no counters.
//
// It reads no other table, and decodes no rule: the library skips some expressions, and fails on others.
func (t Table) Fingerprint() (string, error) {
	sum, err := t.fingerprint()
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return "", fmt.Errorf("read nftables table %s: %w", t.Name, err)
	}
	return sum, nil
}

func (t Table) fingerprint() (string, error) {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return "", err
	}
	defer c.Close()
	const header = 4 // struct nfgenmsg. In an answer, it counts the writes to all tables.
	get := func(kind netlink.HeaderType, flags netlink.HeaderFlags, more ...netlink.Attribute) ([]netlink.Message, error) {
		// In all kinds of requests, the table has the same attribute.
		table := netlink.Attribute{Type: unix.NFTA_TABLE_NAME, Data: []byte(t.Name + "\x00")}
		data, err := netlink.MarshalAttributes(append(more, table))
		if err != nil {
			return nil, err
		}
		return c.Execute(netlink.Message{
			Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | kind, Flags: netlink.Request | flags},
			Data:   append([]byte{byte(t.Family), unix.NFNETLINK_V0, 0, 0}, data...),
		})
	}
	// The table has its handle, its flags, and the number of its chains and sets.
	objects, err := get(unix.NFT_MSG_GETTABLE, 0)
	if err != nil {
		return "", err
	}
	rules, err := get(unix.NFT_MSG_GETRULE, netlink.Dump)
	if err != nil {
		return "", err
	}
	sum := sha256.New()
	var chains []string
	for _, rule := range rules {
		attributes, err := netlink.UnmarshalAttributes(rule.Data[header:])
		if err != nil {
			return "", err
		}
		for _, a := range attributes {
			if a.Type == unix.NFTA_RULE_CHAIN {
				chains = append(chains, string(a.Data))
			}
			if a.Type != unix.NFTA_RULE_POSITION { // it can depend on how the kernel splits its answer
				sum.Write(a.Data)
			}
		}
	}
	// A list of the chains would include those of kube-proxy, which has several for each Service.
	for _, name := range slices.Compact(chains) {
		chain, err := get(unix.NFT_MSG_GETCHAIN, 0, netlink.Attribute{Type: unix.NFTA_CHAIN_NAME, Data: []byte(name)})
		if err != nil {
			return "", err
		}
		objects = append(objects, chain...)
	}
	for _, o := range objects {
		sum.Write(o.Data[header:])
	}
	return hex.EncodeToString(sum.Sum(nil)), nil
}
