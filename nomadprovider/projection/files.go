package projection

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Tokens holds the service account tokens in one pod's files. Each token is stored under its unique name,
// [translate.Item.Key].
type Tokens map[string][]byte

// Files encodes the files of a pod for the agent, as a list of [agentapi.Entry] in JSON. It returns a
// [translate.MissingError] if a required object or key does not exist, and the error of [Writer.Fit].
//
// Pass the tokens from the previous call as `old`. They are reused until they need a refresh. `next` is the time until
// the next refresh, or 0 if the pod has no tokens.
func (w *Writer) Files(ctx context.Context, pod *corev1.Pod, f *translate.Files, old Tokens) (
	list []byte, tokens Tokens, next time.Duration, err error) {
	values, next, err := w.resolve(ctx, pod, f.Items, old)
	if err != nil {
		return nil, nil, 0, err
	}
	_, size, err := w.fit(pod, f, values)
	if err != nil {
		return nil, nil, 0, err
	}
	tokens = Tokens{}
	for _, it := range f.Items {
		if it.Token != nil {
			tokens[it.Key] = values[it.Key]
		}
	}
	stamp := agentapi.Stamp{Sum: w.sum(pod, f, values)}
	if next > 0 {
		stamp.Refresh = w.clock.Now().Add(next)
	}
	buf := bytes.NewBuffer(make([]byte, 0, size+size/16))
	w.encode(buf, pod, f, values, stamp)
	return buf.Bytes(), tokens, next, nil
}

// Sum returns the checksum that [Writer.Files] would put into the [agentapi.Stamp]. It requests no tokens.
func (w *Writer) Sum(ctx context.Context, pod *corev1.Pod, f *translate.Files) (string, error) {
	values, err := w.withoutTokens(ctx, pod, f)
	if err == nil {
		_, _, err = w.fit(pod, f, values)
	}
	if err != nil {
		return "", err
	}
	return w.sum(pod, f, values), nil
}

func (w *Writer) sum(pod *corev1.Pod, f *translate.Files, values map[string][]byte) string {
	values = maps.Clone(values)
	for _, it := range f.Items {
		if it.Token != nil {
			values[it.Key] = nil
		}
	}
	sum := sha256.New()
	w.encode(sum, pod, f, values, agentapi.Stamp{})
	return fmt.Sprintf("%x", sum.Sum(nil))
}

func (w *Writer) encode(
	to io.Writer, pod *corev1.Pod, f *translate.Files, values map[string][]byte, stamp agentapi.Stamp,
) {
	enc := json.NewEncoder(to)
	put := func(e agentapi.Entry) { _ = enc.Encode(e) } // cannot fail for this type and a buffer or a hash
	if f.VM != nil {
		vm := newVM(f.VM, values)
		if vm.Image != nil {
			vm.Image.Logins = w.podLogins(pod, vm.Image.Source)
		}
		put(agentapi.Entry{VM: vm})
	}
	for i := range f.Containers {
		put(agentapi.Entry{Container: w.containerInputs(pod, &f.Containers[i], values)})
	}
	putFiles := func(files []translate.VolumeFile) {
		for _, file := range files {
			data := []byte(file.Data)
			if file.Item != "" {
				var ok bool
				if data, ok = values[file.Item]; !ok {
					continue // an optional key was deleted after the pod was translated
				}
			}
			put(agentapi.Entry{File: file.Path, Data: data, Mode: uint32(file.Mode)})
		}
	}
	for _, v := range f.Volumes {
		put(agentapi.Entry{Volume: v.Name, GID: int(ptr.Deref(v.GID, 0))})
		putFiles(v.Files)
	}
	if f.VM != nil {
		for _, d := range f.VM.Disks {
			put(agentapi.Entry{
				Disk: d.Path, Persistent: d.Persistent, Memory: d.Memory, Base: d.Base, Image: d.Image,
				SizeMB: d.SizeMB, Raw: d.Raw, ReadOnly: d.ReadOnly,
				Label: d.Label, Archive: d.Archive, Process: newProcess(d.Program, values),
			})
			putFiles(d.Files)
		}
	}
	put(agentapi.Entry{End: true, Stamp: stamp})
}

// newVM converts v to the agent's format. It looks up the registry user name and password in the values map.
func newVM(v *translate.VM, values map[string][]byte) *agentapi.VM {
	out := &agentapi.VM{Task: v.Task, Log: v.Log, Lifecycle: v.Lifecycle, Address: v.Address, Command: v.Command}
	out.Machine, out.Limits, out.NameServers, out.Fence = v.Machine, v.Limits, v.NameServers, v.Fence
	for _, cd := range v.CDs {
		out.CDs = append(out.CDs, agentapi.Image{
			Source: cd.Source, Checksum: cd.Checksum, Policy: cd.Policy, PrivateHosts: cd.PrivateHosts,
		})
	}
	if g := v.Guest; g != nil {
		out.Guest = &agentapi.Guest{MAC: g.MAC, Servers: g.Servers, Searches: g.Searches, Address: g.Address, LAN: g.LAN}
	}
	if i := v.Image; i != nil {
		out.Image = &agentapi.Image{
			Source: i.Source, Checksum: i.Checksum, Path: i.Path, Policy: i.Policy,
			Username: string(values[i.Username]), Password: string(values[i.Password]), PrivateHosts: i.PrivateHosts,
		}
	}
	return out
}

// newProcess converts p to the agent's format. It replaces the references in the command and the environment with
// their values. Like the kubelet, it omits an environment variable that refers to a missing optional key.
func newProcess(p *translate.Program, values map[string][]byte) *agentapi.Process {
	if p == nil {
		return nil
	}
	out := &agentapi.Process{Dir: p.Dir, Message: p.Message}
	for _, v := range p.Env {
		if len(v.Value) == 1 && v.Value[0].Item != "" {
			if _, ok := values[v.Value[0].Item]; !ok {
				continue
			}
		}
		out.Env = append(out.Env, agentapi.Variable{Name: v.Name, Value: expand(v.Value, values)})
	}
	for _, w := range p.Words {
		out.Words = append(out.Words, expand(w, values))
	}
	return out
}

// expand joins the parts of v. A part is literal text, or a key that is looked up in the values map.
func expand(v translate.Value, values map[string][]byte) []byte {
	out := []byte{}
	for _, p := range v {
		out = append(out, p.Text...)
		out = append(out, values[p.Item]...)
	}
	return out
}

// StampOf returns the stamp in a result of [Writer.Files].
func StampOf(list []byte) (agentapi.Stamp, error) {
	var last agentapi.Entry
	list = bytes.TrimSpace(list)
	err := json.Unmarshal(list[bytes.LastIndexByte(list, '\n')+1:], &last)
	return last.Stamp, err
}
