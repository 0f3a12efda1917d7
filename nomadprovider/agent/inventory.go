package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
)

// inventoryAge is how long the agent can miss what others do to Docker's images, such as Nomad's garbage collection.
const inventoryAge = time.Minute

// serveInventory handles [imageapi.ListPath].
func (a *Agent) serveInventory(w http.ResponseWriter, r *http.Request) {
	var sent imageapi.Inventory
	var listed time.Time
	var changes uint64
	for pause := time.Duration(0); timeutil.Sleep(r.Context(), pause); pause = time.Second {
		count := a.imageChanges.Load()
		if count == changes && time.Since(listed) < inventoryAge {
			continue
		}
		now, err := a.inventory(r.Context())
		if err != nil {
			a.Log.Debug("listing images failed, retrying", "error", err)
			continue
		}
		if listed.IsZero() || !reflect.DeepEqual(now, sent) {
			if json.NewEncoder(w).Encode(now) != nil || http.NewResponseController(w).Flush() != nil {
				return // the caller has disconnected
			}
		}
		sent, listed, changes = now, time.Now(), count
	}
}

func (a *Agent) inventory(ctx context.Context) (imageapi.Inventory, error) {
	ctx, cancel := context.WithTimeout(ctx, dockerPatience)
	defer cancel()
	all, err := a.runs.Images.Images(ctx)
	all = append(all, a.vms.images.Images()...)
	slices.SortFunc(all, func(a, b imageapi.Image) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Keys[0], b.Keys[0]))
	})
	return all[:min(len(all), imageapi.MostImages)], err
}
