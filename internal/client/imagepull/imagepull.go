// Package imagepull gets images for the agent, as a kubelet does.
package imagepull

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Puller gets images from Docker and from registries.
type Puller struct {
	Docker client.APIClient
	// OwnLogins returns the logins of the Nomad client for an image. It can be nil.
	OwnLogins func(ctx context.Context, image string) []inputs.Login
	// Patience is how long a pull may make no progress. The default is containerd's 5 minutes.
	Patience time.Duration
	// Owner tells the agents that share one Docker apart. It must stay the same when an agent restarts.
	Owner string
	// Shared lets each pod use every image that Docker has. Pulls are still recorded.
	Shared bool
	// Need is called when a pod asks for an image, and its result when the pod has an answer. Pulled is called after each
	// pull. Both can be nil.
	Need   func(imageapi.Key) (done func())
	Pulled func()

	placeholder sync.Mutex
	dataRoot    atomic.Pointer[string]
	storeDirs   atomic.Pointer[[]string]
	// running has the keys in [record.Pulls] of this process's pulls.
	running sync.Map
	// first has a channel for each name that a pod is getting. It is closed afterwards.
	first sync.Map
	// used has the IDs of the images that this process has given to pods.
	used sync.Map
}

// Errors that another try does not fix.
var (
	ErrInvalidName = errors.New("invalid image name")
	ErrNeverPull   = errors.New("image is not present with pull policy of Never")
)

// Events receives the kubelet's events Pulling and Pulled.
type Events func(reason, message string)

// Present records the event for an image that needs no pull.
func (e Events) Present(name string) {
	e("Pulled", fmt.Sprintf("Container image %q already present on machine", name))
}

// pulls bounds the connections to Docker, and the entries in [record.Pulls].
var pulls = share.NewSemaphore(128, namespacePulls)

const namespacePulls = 32

// Get follows the pull policy of an image, and returns Docker's ID of the result. A pull waits while the [tenant] has
// too many others.
func (p *Puller) Get(ctx context.Context, image inputs.Image, events Events) (id string, err error) {
	if IsAlias(image.Name) {
		return "", fmt.Errorf("%w %q: the name is reserved for the images of other pods", ErrInvalidName, image.Name)
	}
	name, err := normalize(image.Name)
	if err != nil {
		return "", err
	}
	defer p.need(name)()
	if image.Policy != inputs.Never && image.Policy != inputs.Always {
		defer p.awaitFirst(ctx, name)()
	}
	switch id, err = p.Usable(ctx, image); {
	case err != nil:
		return "", err
	case id != "" && image.Policy != inputs.Always:
		events.Present(image.Name)
		return id, nil
	case image.Policy == inputs.Never:
		return "", ErrNeverPull
	}
	release, err := pulls.Acquire(ctx, tenant.Of(ctx), 1)
	if err != nil {
		return "", err
	}
	defer release()
	events("Pulling", fmt.Sprintf("Pulling image %q", image.Name))
	begun := time.Now()
	got, err := p.pullAndRecord(ctx, name, image.Logins)
	if err == nil {
		p.used.Store(got.ID, nil)
		events("Pulled", fmt.Sprintf("Successfully pulled image %q in %s. Image size: %d bytes.",
			image.Name, time.Since(begun).Round(time.Millisecond), got.Size))
	}
	return got.ID, err
}

// awaitFirst waits if another pod is getting an image, which usually saves a pull. The caller must call done.
func (p *Puller) awaitFirst(ctx context.Context, name string) (done func()) {
	own := make(chan struct{})
	other, second := p.first.LoadOrStore(name, own)
	if !second {
		return func() { p.first.Delete(name); close(own) }
	}
	select {
	case <-other.(chan struct{}):
	case <-ctx.Done():
	case <-time.After(5 * time.Second): // a long pull has its own events, and Docker shares the download
	}
	return func() {}
}

// IsAlias reports whether a name is in the repository of the aliases. A pod must not name another pod's image that way.
func IsAlias(name string) bool { return strings.HasPrefix(name, runtimespec.AliasRepository+":") }

// Digest chooses one of an image's repository digests for the status of a pod that knows the image by a name. It returns
// "" if there is none. The containerd image store derives a digest from each tag, and so also from the aliases.
func Digest(digests []string, name string) (other string) {
	for _, digest := range digests {
		switch repository(digest) {
		case "", runtimespec.AliasRepository:
		case repository(name):
			return digest
		default:
			other = cmp.Or(other, digest)
		}
	}
	return other
}

// normalize adds the default registry and tag to a name. It removes the tag if there is a digest.
func normalize(name string) (string, error) {
	ref, err := reference.ParseDockerRef(name)
	if err != nil {
		return "", fmt.Errorf("%w %q: %w", ErrInvalidName, name, err)
	}
	return ref.String(), nil
}

// Local returns the ID of an image that Docker has, or "". For a name that a pod has chosen, call [Puller.Usable].
func (p *Puller) Local(ctx context.Context, name string) (id string, err error) {
	image, err := p.inspect(ctx, name)
	return image.ID, err
}

// Usable returns the ID of an image that Docker has and that a pod with these logins may use without a pull, or "".
func (p *Puller) Usable(ctx context.Context, image inputs.Image) (id string, err error) {
	if IsAlias(image.Name) {
		return "", nil
	}
	defer p.need(image.Name)()
	got, err := p.inspect(ctx, image.Name)
	if got.ID == "" || err != nil {
		return got.ID, err
	}
	if !p.Shared {
		// In this order, the record has either the image or the pull that has fetched it.
		r, err := p.read(ctx)
		if err != nil {
			return "", err
		}
		r.adopt(localImages{got.ID: validNames(got.RepoTags, got.RepoDigests)})
		if !r.allows(got.ID, image) {
			return "", nil
		}
	}
	p.used.Store(got.ID, nil)
	return got.ID, nil
}

// inspect returns the zero value if Docker lacks the image.
func (p *Puller) inspect(ctx context.Context, name string) (image client.ImageInspectResult, err error) {
	if name, err = normalize(name); err != nil {
		return image, nil // Docker has no image with an invalid name
	}
	if image, err = p.Docker.ImageInspect(ctx, name); errdefs.IsNotFound(err) {
		err = nil
	}
	return image, err
}

// pullAndRecord pulls an image, and records who may use it.
func (p *Puller) pullAndRecord(
	ctx context.Context, name string, logins []inputs.Login,
) (got client.ImageInspectResult, _ error) {
	if p.Pulled != nil {
		defer p.Pulled()
	}
	key := rand.Text()
	p.running.Store(key, nil)
	defer p.running.Delete(key)
	if err := p.update(ctx, func(r *record, images localImages) {
		r.Pulls[key] = intent{p.Owner, repository(name), slices.Sorted(maps.Keys(images)), len(logins) == 0}
	}); err != nil {
		return got, fmt.Errorf("record the pull: %w", err)
	}
	login, err := p.pullWithLogins(ctx, key, name, logins)
	if err == nil {
		got, err = p.Docker.ImageInspect(ctx, name)
	}
	if ctx.Err() != nil || errors.Is(err, errStalled) {
		return got, err // Docker may still finish, so the intent stays for [Puller.Tidy]
	}
	return got, cmp.Or(err, p.update(ctx, func(r *record, _ localImages) {
		delete(r.Pulls, key)
		if err == nil {
			r.grant(got.ID, repository(name), login)
		}
	}))
}

var errStalled = errors.New("the pull has made no progress")

// pullWithLogins tries the pod's logins, and then those of the client. Without any, it pulls anonymously. It returns
// the login that has worked if that is one of the pod's.
func (p *Puller) pullWithLogins(ctx context.Context, key, name string, logins []inputs.Login) (inputs.Login, error) {
	var errs []error
	try := func(logins []inputs.Login) int {
		return slices.IndexFunc(logins, func(login inputs.Login) bool {
			err := p.pull(ctx, key, name, login)
			if err != nil && !slices.ContainsFunc(errs, func(e error) bool { return e.Error() == err.Error() }) {
				errs = append(errs, err)
			}
			return err == nil
		})
	}
	if i := try(logins); i >= 0 {
		return logins[i], nil
	}
	if p.OwnLogins != nil && try(p.OwnLogins(ctx, name)) >= 0 || errs == nil && try([]inputs.Login{{}}) >= 0 {
		errs = nil
	}
	return inputs.Login{}, errors.Join(errs...)
}

// pull tries one login. key is that in [record.Pulls].
func (p *Puller) pull(ctx context.Context, key, name string, login inputs.Login) error {
	var options client.ImagePullOptions
	if login != (inputs.Login{}) {
		auth := registry.AuthConfig{Username: login.Username, Password: login.Password}
		if login.Username == "<token>" { // a credential helper's mark for an identity token
			auth = registry.AuthConfig{IdentityToken: login.Password}
		}
		data, _ := json.Marshal(auth) // the type always marshals
		options.RegistryAuth = base64.URLEncoding.EncodeToString(data)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	patience := cmp.Or(p.Patience, 5*time.Minute)
	stalled := time.AfterFunc(patience, func() { cancel(fmt.Errorf("%w for %s", errStalled, patience)) })
	defer stalled.Stop()
	stream, err := p.Docker.ImagePull(ctx, name, options)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	seen := progress{}
	for message, err := range stream.JSONMessages(ctx) {
		if err == nil && message.Error != nil {
			err = message.Error
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		if seen.advances(message) {
			stalled.Reset(patience)
		}
	}
	err = p.confirm(ctx, key, name, options.RegistryAuth)
	return cmp.Or(context.Cause(ctx), err)
}

// progress has the latest count of each step of a pull.
type progress map[step]int64

type step struct{ layer, status string }

// advances records a message, and reports whether it has news. The containerd image store repeats the count of a
// download ten times a second, also if nothing arrives.
func (p progress) advances(m jsonstream.Message) bool {
	var count int64
	if m.Progress != nil {
		count = m.Progress.Current
	}
	s := step{m.ID, m.Status}
	before, known := p[s]
	p[s] = count
	return !known || count != before
}

const placeholderName = inputs.Placeholder

// Placeholder returns the ID of an empty image, in which the runtime can run the sleeper.
func (p *Puller) Placeholder(ctx context.Context) (id string, err error) {
	p.placeholder.Lock()
	defer p.placeholder.Unlock()
	if id, err = p.Local(ctx, placeholderName); id != "" || err != nil {
		return id, err
	}
	var empty bytes.Buffer
	_ = tar.NewWriter(&empty).Close() // a buffer takes all data
	// Docker needs a command to create a container. This one never runs.
	answer, err := p.Docker.ImageImport(ctx, client.ImageImportSource{Source: &empty, SourceName: "-"}, placeholderName,
		client.ImageImportOptions{Changes: []string{`CMD ["none"]`}})
	if err == nil {
		_, err = io.Copy(io.Discard, answer)
		err = errors.Join(err, answer.Close())
	}
	if err != nil {
		return "", fmt.Errorf("create the placeholder image: %w", err)
	}
	image, err := p.Docker.ImageInspect(ctx, placeholderName)
	return image.ID, err
}
