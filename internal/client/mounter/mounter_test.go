package mounter

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

func succeeds(context.Context) error { return nil }

func TestAgentRestart(t *testing.T) {
	c := newClient(t)
	v := c.newVolume("v")
	c.mount("a", v)
	c.mount("collected", v)
	c.kill()
	must(t, os.Remove(c.path("alloc", "collected")))
	c.startAgent()
	c.until("the leftover is unmounted", func() bool { return strings.Contains(c.text(&c.calls), "Unpublish") })
	c.unmount("collected")
	c.groupOf(c.mount("a", podmount.Volume{ID: v.ID, Pending: "its Secret was deleted"}))
	c.groupOf(c.mount("b", v))
	c.unmount("a")
	c.unmount("b")
	c.ask("b", v) // a late request
	c.wantCalls("Stage Publish Publish Unpublish Publish Unpublish Unpublish Unstage")
	c.wantNothingLeft()
}

func TestReboot(t *testing.T) {
	c := newClient(t)
	v := c.newVolume("v")
	a, b := c.mount("a", v), c.mount("b", v)
	c.kill()
	must(t, unbind(a), unbind(b), unbind(c.root.Staging(v.ID)), os.RemoveAll(c.path("run")))
	if c.startAgent(); c.States.Ready("a") {
		t.Error("a pod is ready without its mount")
	}
	c.groupOf(c.mount("a", v))
	c.unmount("b")
	c.unmount("a")
	c.wantCalls("Stage Publish Publish Stage Publish Unpublish Unpublish Unstage")
	c.wantNothingLeft()
}

func TestFalseSuccessOfMount(t *testing.T) {
	for call, event := range map[string]string{"Stage": "bare staging directory", "Publish": "it is not mounted"} {
		t.Run(call, func(t *testing.T) {
			c := newClient(t)
			v := c.newVolume("v")
			c.instead.Store(call, succeeds)
			c.ask("a", c.newVolume("other"), v)
			c.waits("a", event)
			c.instead.Clear()
			must(t, c.Await(t.Context(), "a"))
			c.groupOf(c.root.Target("a", v.ID))
		})
	}
}

func TestFalseSuccessOfUnmount(t *testing.T) {
	for _, call := range []string{"Unpublish", "Unstage"} {
		t.Run(call, func(t *testing.T) {
			c := newClient(t)
			c.mount("a", c.newVolume("v"))
			c.instead.Store(call, succeeds)
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			if c.Unmount(ctx, "a") == nil {
				t.Error("the unmount was confirmed")
			}
			c.waits("a", "is still mounted")
			c.instead.Clear()
			c.unmount("a")
			c.groupOf(c.path("server", "v"))
			c.wantNothingLeft()
		})
	}
}

func TestHangingPlugin(t *testing.T) {
	c := newClient(t)
	hanging := make(chan struct{})
	c.instead.Store("Stage", func(ctx context.Context) error {
		c.instead.Clear()
		close(hanging)
		<-ctx.Done()
		return ctx.Err()
	})
	v := c.newVolume("v")
	c.ask("a", v)
	<-hanging
	c.ask("behind", v)
	c.waits("a", "still not ready")
	c.mount("b", c.newVolume("other"))
	for _, pod := range []string{"b", "behind", "a"} {
		c.unmount(pod)
	}
	c.wantNothingLeft()
}

// A pod whose stage was canceled does not wait for the stage of the next pod.
func TestLeaveHangingVolume(t *testing.T) {
	c := newClient(t)
	stages := make(chan struct{}, 2)
	c.instead.Store("Stage", func(ctx context.Context) error { stages <- struct{}{}; <-ctx.Done(); return ctx.Err() })
	v := c.newVolume("v")
	c.ask("a", v)
	<-stages
	v.Name = "next"
	c.ask("b", v)
	c.waits("b", `"next" is still not ready`)
	c.unmount("a")
	<-stages
	c.unmount("b")
	if calls := c.text(&c.calls); !strings.HasSuffix(calls, "Unstage") {
		t.Errorf("got the calls %q", calls)
	}
	c.wantNothingLeft()
}

func TestVanishedMount(t *testing.T) {
	c := newClient(t)
	v := c.newVolume("v")
	dir := c.mount("a", v)
	c.kill()
	must(t, unbind(dir), os.WriteFile(dir+"/f", nil, 0o600))
	c.startAgent()
	c.until("the mount is lost", func() bool { return c.Await(t.Context(), "a") != nil })
	if c.ask("a", v); c.States.Ready("a") {
		t.Error("the pod is ready again")
	}
	c.unmount("a")
	c.groupOf(dir) // nothing in a mount point is deleted
}

func TestSecretsStayInMemory(t *testing.T) {
	c := newClient(t)
	v := c.newVolume("v")
	v.CSI.PublishSecret.Data = map[string]string{"password": "sesame\n"}
	v.Options, v.CSI.Attributes = []string{"password=sesame"}, map[string]string{"password": "sesame"}
	c.instead.Store("Publish", func(context.Context) error { return errors.New("login with sesame failed") })
	c.ask("a", v)
	c.waits("a", "login with *** failed")
	c.instead.Clear()
	c.mount("a", v)
	if files, _ := exec.Command("grep", "-rl", "sesame", c.dir).Output(); len(files) > 0 {
		t.Errorf("the Secret is in %s", files)
	}
}

func TestGroup(t *testing.T) {
	c := newClient(t)
	for name, want := range map[string]uint32{"shared": 7, "local": 7, "driver-only": 0, "reader": 0} {
		v := c.newVolume(name)
		if name == "local" {
			v = podmount.Volume{ID: name, Local: true}
		}
		v.Group, v.ReadOnly = &podmount.Group{ID: 7, DriverOnly: name == "driver-only"}, name == "reader"
		if c.mount(name, v); c.groupOf(c.path("server", name)) != want {
			t.Errorf("%s: the group is not %d", name, want)
		}
	}
}

func TestCapabilities(t *testing.T) {
	c := newClient(t,
		csi.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP, csi.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER)
	v := c.newVolume("v")
	v.Group, v.CSI.AccessMode = &podmount.Group{ID: 7}, "ReadWriteOncePod"
	v.CSI.Attributes, v.CSI.PodInfo = map[string]string{"a": "b", "pod": "forged"}, map[string]string{"pod": "a"}
	group := c.groupOf(c.mount("a", v))
	c.seen.Lock()
	defer c.seen.Unlock()
	if r := c.published; group != 0 || r.VolumeCapability.GetMount().VolumeMountGroup != "7" ||
		r.VolumeCapability.AccessMode.Mode != csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER ||
		r.VolumeContext["a"] != "b" || r.VolumeContext["pod"] != "a" {
		t.Errorf("got the group %d after %v", group, r)
	}
}

func TestVMFollowsNoLinks(t *testing.T) {
	c := newClient(t)
	v := c.newVolume("v")
	vm, container := c.mount("vm", v), c.mount("a", v)
	must(t, os.Symlink("f", container+"/link"), unix.Access(container+"/link", 0),
		unix.Mknod(container+"/null", unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3))))
	for file, want := range map[string]error{"f": nil, "link": unix.ELOOP, "null": unix.EACCES} {
		if err := os.WriteFile(vm+"/"+file, nil, 0o600); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", file, err, want)
		}
	}
}

func TestMissingPlugin(t *testing.T) {
	c := newClient(t)
	healthy := func(driver string) bool { return slices.Contains(c.Plugins.Healthy(t.Context()), driver) }
	if must(t, os.Symlink(testDriver, c.path("plugins", "other"))); !healthy(testDriver) || healthy("other") {
		t.Errorf("got the drivers %v", c.Plugins.Healthy(t.Context()))
	}
	if c.server.Stop(); healthy(testDriver) {
		t.Error("a stopped plugin is healthy")
	}
	c.ask("a", c.newVolume("v"))
	c.waits("a", "check its Nomad job")
	c.unmount("a")
	c.wantNothingLeft()
}

// A script takes the place of mount(8), because not every kernel has NFS. test/host has a real server.
func TestNFSArguments(t *testing.T) {
	c := newClient(t)
	c.newVolume("v")
	program, err := exec.LookPath("mount")
	must(t, err, os.WriteFile(c.path("mount"), []byte("#!/bin/sh\ncd "+c.dir+"; printf '%s|' \"$@\" >args\n"+
		"for target; do :; done; exec "+program+" --bind server/v $target"), 0o700))
	t.Setenv("PATH", c.dir+":"+os.Getenv("PATH"))
	nfs := podmount.NFS{Server: "nas.invalid", Path: "/a -o b,c", Mode: 0o770}
	v := podmount.Volume{ID: nfs.ID(), NFS: &nfs, Options: []string{"nfsvers=4.1", "rw"}, ReadOnly: true}
	dir := c.mount("reader", v)
	if got, _ := os.ReadFile(c.path("args")); string(got) != "-t|nfs|-o|nfsvers=4.1,rw,ro|nas.invalid:/a -o b,c|"+dir+"|" {
		t.Errorf("got the arguments %s", got)
	}
	v.ReadOnly = false
	if info, err := os.Stat(c.mount("writer", v)); err != nil || info.Mode().Perm() != 0o770 {
		t.Errorf("got %v and error %v", info, err)
	}
	must(t, os.Symlink("..", dir+"/up"))
	for _, name := range []string{"up", "missing"} {
		v.Dirs = []string{name}
		c.ask(name, v)
		c.waits(name, "find "+name)
	}
	for _, pod := range []string{"reader", "writer", "up", "missing"} {
		c.unmount(pod)
	}
	c.wantNothingLeft()

	for _, bad := range []podmount.Volume{
		{ID: "../x", NFS: &nfs}, {ID: v.ID}, {ID: v.ID, NFS: &podmount.NFS{Server: "-o", Path: "/"}},
	} {
		if c.Set("bad", podmount.Request{Pod: "bad", Volumes: []podmount.Volume{bad}}) == nil {
			t.Errorf("accepted %+v", bad)
		}
	}
}
