package e2e

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// A savedClaim has a canary, and a backup from kubectl get.
type savedClaim struct {
	volumeUser
	dir, pv, backup string
}

const withoutUIDs = `grep -vE '^ +uid:|pv.kubernetes.io/b'`

// Kubernetes loses claims, and gets them back from a backup. For a backup from another cluster or release, the test
// changes the label on the client. TestRecovery in test/install has a real second cluster.
//
//test:lane e2e-storage
func TestStorageRestoredObjects(t *testing.T) {
	s := newStorage(t)
	cases := map[string]struct {
		label func(*volumeapi.Label)
		test  func(savedClaim)
	}{
		"plain":        {nil, savedClaim.testPlain},
		"old label":    {func(l *volumeapi.Label) { l.Kubernetes, l.PersistentVolume = "", "" }, savedClaim.testPlain},
		"no label":     {func(l *volumeapi.Label) { *l = volumeapi.Label{} }, savedClaim.testOnlyVolume},
		"only the PV":  {nil, savedClaim.testOnlyVolume},
		"without UIDs": {nil, func(c savedClaim) { c.restore(withoutUIDs); c.awaitOwner(); c.erase() }},
		"same ID":      {func(l *volumeapi.Label) { l.Kubernetes = "first" }, savedClaim.testTrial},
		"other ID":     {func(l *volumeapi.Label) { l.Cluster = "first" }, savedClaim.testTrial},
	}
	saved := map[string]savedClaim{}
	for name := range cases {
		saved[name] = s.saveClaim(t)
	}
	unlabelled := s.saveClaim(t)

	must(t, s.Stop(t.Context(), devcluster.NomadKubelet))
	for name, c := range saved {
		c.do("delete --wait=false pvc/data pv/" + c.pv)
		c.do("patch pv " + c.pv + ` -p {"metadata":{"finalizers":null}}`)
		if l, change := c.label(), cases[name].label; change != nil {
			change(&l)
			data, err := json.Marshal(l)
			must(t, errors.Join(err, os.WriteFile(c.labelFile(), data, 0o600)))
		}
	}
	must(t, os.Remove(unlabelled.labelFile()))
	unlabelled.do("delete pvc data")
	s.start(t, devcluster.NomadKubelet)
	unlabelled.awaitErased()

	for name, c := range saved {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.t = t
			cases[name].test(c)
		})
	}
	t.Run("in use", func(t *testing.T) { t.Parallel(); s.saveClaim(t).testInUse() })
}

func (s storage) saveClaim(t *testing.T) savedClaim {
	c := savedClaim{volumeUser: s.volumeAdmin(t, namespace(t, kube)), backup: t.TempDir() + "/backup.yaml"}
	c.dir = c.place(newClaim("data", "1Mi"), "client-1")
	c.pv = filepath.Base(c.dir)
	c.awaitOwner()
	must(t, os.WriteFile(c.dir+"/canary", []byte("kept"), 0o644))
	must(t, os.WriteFile(c.backup, []byte(c.do("get -o yaml pv/"+c.pv+" pvc/data")), 0o600))
	return c
}

func (c savedClaim) labelFile() string { return filepath.Join(filepath.Dir(c.dir), ".claims", c.pv) }

func (c savedClaim) label() (l volumeapi.Label) {
	if data, err := os.ReadFile(c.labelFile()); err == nil {
		must(c.t, json.Unmarshal(data, &l))
	}
	return l
}

func (c savedClaim) awaitOwner() {
	c.t.Helper()
	eventually(c.t, time.Minute, "the claim owns the volume", func() error {
		if got := c.do("get pvc data -o jsonpath={.status.phase}{.metadata.uid}"); got != "Bound"+string(c.label().UID) {
			return errors.New(got)
		}
		return nil
	})
}

func (c savedClaim) restore(filter string) {
	c.operate(c.t, filter+" "+c.backup+" | kubectl create -f -")
}

func (c savedClaim) checkCanary() {
	c.t.Helper()
	_, err := os.Stat(c.dir + "/canary")
	must(c.t, err)
}

// staysBecause waits for an event of the PersistentVolume.
func (c savedClaim) staysBecause(pattern string) {
	c.t.Helper()
	eventually(c.t, time.Minute, "the volume has the event "+pattern, func() error {
		out := c.do("get events -A --field-selector reason=VolumeFailedDelete,involvedObject.name=" + c.pv)
		if c.checkCanary(); !regexp.MustCompile(pattern).MatchString(out) {
			return errors.New(out)
		}
		return nil
	})
}

func (c savedClaim) erase() { c.t.Helper(); c.checkCanary(); c.do("delete pvc data"); c.awaitErased() }

func (c savedClaim) awaitErased() {
	c.t.Helper()
	eventually(c.t, time.Minute, "the data is erased", func() error {
		if _, err := os.Stat(c.dir); err == nil {
			return errors.New(c.do("get events -A --field-selector involvedObject.name=" + c.pv))
		}
		return nil
	})
}

func (c savedClaim) testPlain() {
	c.restore("cat")
	c.staysBecause("restored copy.*volume adopt")
	c.says("adopt", "restored claim .*add --apply")
	c.says("adopt --apply", "Done")
	reader := c.run(c.t, c.ns, pod("reader", obedient, mountClaim("data")))
	if got, _, _ := execIn(c.t, reader, "c", nil, "cat", "/data/canary"); got != "kept" {
		c.t.Errorf("the pod reads %q", got)
	}
	c.do("delete pod reader")
	c.erase()
}

func (c savedClaim) testOnlyVolume() {
	c.restore("awk '/^- / { item++ } /^[a-z]/ || item != 2'")
	c.staysBecause("restored copy.*kubectl delete pv " + c.pv)
	c.do("delete --timeout=1m pv " + c.pv)
	createClaim(c.t, c.ns, newClaim("data", "1Mi"))
	c.says("adopt data --apply --volume "+c.pv, "Done")
	c.erase()
}

// Kubernetes binds the copies. Nothing that the second cluster does takes the data, until it adopts that.
func (c savedClaim) testTrial() {
	before := c.label()
	c.restore(withoutUIDs)
	c.do("wait pvc/data --for=jsonpath={.status.phase}=Bound --timeout=1m")
	c.fails("move data --apply", "belongs to .*cluster")
	c.reading(emptyArchive).fails("import data --overwrite", "belongs to .*cluster")
	adopt := "adopt --apply"
	if before.Cluster != c.ClusterID() {
		c.says(adopt, "Nothing to adopt")
		adopt += " data --volume " + c.pv
	}
	c.do("delete pvc data")
	c.staysBecause("belongs to .*cluster")
	if c.do("delete --timeout=1m pv " + c.pv); c.label() != before {
		c.t.Errorf("the label has changed from %+v to %+v", before, c.label())
	}
	c.restore("cat")
	c.says(adopt, "Done")
	c.awaitOwner()
	c.erase()
}

func (c savedClaim) testInUse() {
	c.run(c.t, c.ns, pod("user", obedient, mountClaim("data")))
	c.do("delete --wait=false pvc data")
	c.do(`patch pvc data -p {"metadata":{"finalizers":null}}`)
	c.staysBecause("uses the volume.*nomad job stop")
	c.do("delete pod user")
	c.awaitErased()
}
