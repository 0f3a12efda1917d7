package guard

import (
	"context"
	"errors"
	"fmt"
)

// Remove deletes the table, and the rules that Ensure added to the chains of iptables. It
// returns what it removed, even if it also returns an error.
func Remove(ctx context.Context) ([]string, error) {
	var done []string
	existed, tableErr := table.Delete()
	if existed {
		done = append(done, "nftables table ip "+Table)
	}
	n, err := removeShared()
	if n > 0 {
		done = append(done, fmt.Sprintf("%d rules in the chains of iptables", n))
	}
	return done, errors.Join(tableErr, err)
}
