// Package abandoned remembers the deleted volumes of clients that Nomad no longer knows. Their PersistentVolumes can
// then disappear. Such a client can still return: Nomad also forgets one that was down for a day.
//
// Each volume has a Nomad Variable, until its data is deleted.
package abandoned

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// Prefix begins the paths of a cluster's Variables. The policy for the Variables of pods covers it.
func Prefix(cluster string) string { return "nomad/jobs/k8s-abandoned_" + cluster + "/" }

// Volume is a local volume.
type Volume struct {
	Client, Name string
	Sized        bool
	// Proof is nil if an earlier release has abandoned the volume.
	Proof *volumeapi.Proof
}

// List has the abandoned volumes of a cluster. Only the leader may use it.
type List struct {
	Nomad              *api.Client
	Namespace, Cluster string
	// Connected reports whether the agent of a client is reachable.
	Connected func(client string) bool

	mu sync.Mutex
	// paths has the paths of all Variables, if loaded is true.
	paths  []string
	loaded bool
}

// AddIfGone adds a volume if Nomad's leader does not know its client, and reports whether it has.
func (l *List) AddIfGone(ctx context.Context, v Volume) (bool, error) {
	if l.Connected(v.Client) {
		return false, nil
	}
	if _, _, err := l.Nomad.Nodes().Info(v.Client, l.query(ctx)); !connect.NotFound(err) {
		return false, err
	}
	sum := sha256.Sum256([]byte(v.Name)) // the length of a path is limited
	proof, _ := json.Marshal(v.Proof)    // the type always marshals
	_, _, err := l.Nomad.Variables().Update(&api.Variable{
		Path:  fmt.Sprintf("%s%s/%x", Prefix(l.Cluster), v.Client, sum[:16]),
		Items: api.VariableItems{"volume": v.Name, "sized": fmt.Sprint(v.Sized), "proof": string(proof)},
	}, l.write(ctx))
	l.changed()
	return err == nil, err
}

// Sweep calls remove for the volumes whose client has returned, and forgets each for which that succeeds. It sends no
// request while nothing changes.
func (l *List) Sweep(ctx context.Context, remove func(context.Context, Volume) error) error {
	paths, err := l.load(ctx)
	for _, at := range paths {
		if client := path.Base(path.Dir(at)); l.Connected(client) {
			err = errors.Join(err, l.finish(ctx, at, client, remove))
		}
	}
	return err
}

func (l *List) finish(ctx context.Context, at, client string, remove func(context.Context, Volume) error) error {
	defer l.changed()
	v, _, err := l.Nomad.Variables().Peek(at, l.query(ctx))
	if err != nil || v == nil {
		return err
	}
	volume := Volume{Client: client, Name: v.Items["volume"], Sized: v.Items["sized"] == "true"}
	if err := json.Unmarshal([]byte(cmp.Or(v.Items["proof"], "null")), &volume.Proof); err != nil {
		return fmt.Errorf("read the proof in Nomad Variable %s: %w", at, err)
	}
	if err := remove(ctx, volume); err != nil {
		return err
	}
	_, err = l.Nomad.Variables().Delete(at, l.write(ctx))
	return err
}

func (l *List) load(ctx context.Context) ([]string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.loaded {
		all, _, err := l.Nomad.Variables().PrefixList(Prefix(l.Cluster), l.query(ctx))
		if err != nil {
			return nil, err
		}
		l.paths, l.loaded = nil, true
		for _, v := range all {
			l.paths = append(l.paths, v.Path)
		}
	}
	return slices.Clone(l.paths), nil
}

func (l *List) changed() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.loaded = false
}

func (l *List) query(ctx context.Context) *api.QueryOptions {
	return (&api.QueryOptions{Namespace: l.Namespace}).WithContext(ctx)
}

func (l *List) write(ctx context.Context) *api.WriteOptions {
	return (&api.WriteOptions{Namespace: l.Namespace}).WithContext(ctx)
}
