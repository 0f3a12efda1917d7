// Package imagepull gets images for the agent, as a kubelet does.
package imagepull

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Puller gets images from Docker and from registries.
type Puller struct {
	Docker client.APIClient
	// OwnLogins returns the logins of the Nomad client for an image. It can be nil.
	OwnLogins func(ctx context.Context, image string) []inputs.Login
	// Patience is how long a pull may make no progress. The default is containerd's 5 minutes.
	Patience time.Duration

	placeholder sync.Mutex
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

// Get follows the pull policy of an image, and returns Docker's ID of the result.
func (p *Puller) Get(ctx context.Context, image inputs.Image, events Events) (id string, err error) {
	if IsAlias(image.Name) {
		return "", fmt.Errorf("%w %q: the name is reserved for the images of other pods", ErrInvalidName, image.Name)
	}
	name, err := normalize(image.Name)
	if err != nil {
		return "", err
	}
	switch id, err = p.Local(ctx, name); {
	case err != nil:
		return "", err
	case id != "" && image.Policy != inputs.Always:
		events.Present(image.Name)
		return id, nil
	case image.Policy == inputs.Never:
		return "", ErrNeverPull
	}
	events("Pulling", fmt.Sprintf("Pulling image %q", image.Name))
	begun := time.Now()
	if err := p.pullWithLogins(ctx, name, image.Logins); err != nil {
		return "", err
	}
	got, err := p.Docker.ImageInspect(ctx, name)
	if err == nil {
		events("Pulled", fmt.Sprintf("Successfully pulled image %q in %s. Image size: %d bytes.",
			image.Name, time.Since(begun).Round(time.Millisecond), got.Size))
	}
	return got.ID, err
}

// IsAlias reports whether a name is in the repository of the aliases. A pod must not name another pod's image that way.
func IsAlias(name string) bool { return strings.HasPrefix(name, runtimespec.AliasRepository+":") }

// normalize adds the default registry and tag to a name. It removes the tag if there is a digest.
func normalize(name string) (string, error) {
	ref, err := reference.ParseDockerRef(name)
	if err != nil {
		return "", fmt.Errorf("%w %q: %w", ErrInvalidName, name, err)
	}
	return ref.String(), nil
}

// Local returns the ID of an image that Docker has, or "".
func (p *Puller) Local(ctx context.Context, name string) (id string, err error) {
	if name, err = normalize(name); err != nil {
		return "", nil // Docker has no image with an invalid name
	}
	image, err := p.Docker.ImageInspect(ctx, name)
	if errdefs.IsNotFound(err) {
		return "", nil
	}
	return image.ID, err
}

// pullWithLogins tries the pod's logins, and then those of the client. Without any, it pulls anonymously.
func (p *Puller) pullWithLogins(ctx context.Context, name string, logins []inputs.Login) error {
	var errs []error
	try := func(logins []inputs.Login) bool {
		return slices.ContainsFunc(logins, func(login inputs.Login) bool {
			err := p.pull(ctx, name, login)
			if err != nil && !slices.ContainsFunc(errs, func(e error) bool { return e.Error() == err.Error() }) {
				errs = append(errs, err)
			}
			return err == nil
		})
	}
	if try(logins) || p.OwnLogins != nil && try(p.OwnLogins(ctx, name)) || errs == nil && try([]inputs.Login{{}}) {
		return nil
	}
	return errors.Join(errs...)
}

func (p *Puller) pull(ctx context.Context, name string, login inputs.Login) error {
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
	stalled := time.AfterFunc(patience, func() { cancel(fmt.Errorf("the pull has made no progress for %s", patience)) })
	defer stalled.Stop()
	stream, err := p.Docker.ImagePull(ctx, name, options)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	for message, err := range stream.JSONMessages(ctx) {
		if err == nil && message.Error != nil {
			err = message.Error
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		stalled.Reset(patience)
	}
	return context.Cause(ctx)
}

const placeholderName = runtimespec.AliasRepository + ":placeholder"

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
