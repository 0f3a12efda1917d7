package hostcheck

import (
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// firewalldTrusts returns the devices in firewalld's zone "trusted". running is false if its table cannot be read.
func firewalldTrusts() (devices []string, running bool) {
	c, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return nil, false
	}
	defer c.CloseLasting()
	chains, _ := c.ListChainsOfTableFamily(nftables.TableFamilyINet)
	for _, chain := range chains {
		if chain.Table.Name != "firewalld" {
			continue
		}
		running = true
		rules, _ := c.GetRules(chain.Table, chain) // the library cannot decode all rules, but those of zones are simple
		for _, r := range rules {
			if device := trustedDevice(r.Exprs); device != "" {
				devices = append(devices, device)
			}
		}
	}
	return devices, running
}

// trustedDevice returns the incoming device of a rule that leads to the zone "trusted", or "".
func trustedDevice(rule []expr.Any) string {
	device := ""
	for i := 1; i < len(rule); i++ {
		switch e := rule[i].(type) {
		case *expr.Cmp:
			if load, ok := rule[i-1].(*expr.Meta); ok && load.Key == expr.MetaKeyIIFNAME && e.Op == expr.CmpOpEq {
				device = strings.TrimRight(string(e.Data), "\x00")
			}
		case *expr.Verdict:
			if e.Chain == "filter_FWD_trusted" || e.Chain == "filter_FWDI_trusted" { // the latter before firewalld 1.0
				return device
			}
		}
	}
	return ""
}
