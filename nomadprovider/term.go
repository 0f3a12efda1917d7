package nomadprovider

import (
	"context"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/configguard"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/kubelet"
)

// term is one run of all caches and controllers.
type term struct {
	certificates map[string]kubelet.Certificate
	ledger       *reservation.Ledger
	// restart ends the term, and begins the next one.
	restart context.CancelFunc
}

// leadTerms calls [Provider.lead], and again whenever Nomad's state has gone back in time. Each cache and each
// controller assumes that it does not. Only the reservations are kept, because Nomad may have lost them.
func (p *Provider) leadTerms(ctx context.Context, certificates map[string]kubelet.Certificate) error {
	cfg := *p.Config
	cfg.Cluster = p.Cluster
	if err := (configguard.Guard{Kube: p.Kube, Connect: connect.Nomad, Installed: &cfg}).Apply(ctx, &cfg); ctx.Err() != nil {
		return nil
	} else if err != nil {
		return err
	}
	for ledger := (&reservation.Ledger{}); ; ledger = (&reservation.Ledger{Inherited: ledger.Bequest()}) {
		termCtx, restart := context.WithCancel(ctx)
		err := p.lead(termCtx, term{certificates, ledger, restart})
		wentBack := termCtx.Err() != nil && ctx.Err() == nil
		if restart(); !wentBack {
			return err
		}
		p.Log.Warn("Nomad's state has gone back in time, reading everything again")
	}
}
