package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := command(ctx, os.Args[1:], os.Stdout); err != nil {
		stop()
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(1)
	}
}

type flags struct {
	node, sig     string
	class         string
	focus, skip   string
	procs         int
	serial, short bool
	docs, images  bool
	leave         bool
}

func command(ctx context.Context, args []string, out io.Writer) error {
	var f flags
	set := flag.NewFlagSet("conformance", flag.ContinueOnError)
	set.StringVar(&f.node, "node", "both", "virtual, kubelet (the control) or both")
	set.StringVar(&f.sig, "sig", "node", "special interest group whose specs to run: node, storage, apps, network, ...")
	set.StringVar(&f.class, "class", "", "run the external storage suite for this class: nomad-host-volume or shared")
	set.StringVar(&f.focus, "focus", "", "regular expression of specs to run instead of the default; results are not kept")
	set.StringVar(&f.skip, "skip", "", "regular expression of specs to skip instead of the default; results are not kept")
	set.IntVar(&f.procs, "procs", 6, "number of specs that run at the same time")
	set.BoolVar(&f.serial, "serial", false, "run the serial, slow and disruptive specs, one at a time")
	set.BoolVar(&f.short, "short", false, "run only the specs of short.txt, which must all pass; results are not kept")
	set.BoolVar(&f.docs, "docs", false, "only write docs/reference/conformance.md from the kept results")
	set.BoolVar(&f.images, "images", false, "only build the suite's images")
	set.BoolVar(&f.leave, "leave", false, "leave the cluster running for inspection; the next run deletes it")
	enforce := set.String("enforce", "", "internal: enforce the NetworkPolicies of the cluster with this kubeconfig")
	if err := set.Parse(args); err != nil {
		return err
	}
	if *enforce != "" {
		return enforcePolicies(ctx, *enforce)
	}
	w, err := findWorkspace()
	if err != nil {
		return err
	}
	if f.docs {
		return w.writeDocs(out)
	}
	if f.class != "" {
		f.node = virtualNode
	}
	nodes := []string{f.node}
	switch f.node {
	case "both":
		nodes = []string{virtualNode, controlNode}
	case virtualNode, controlNode:
	default:
		return fmt.Errorf("-node: got %q, want %s, %s or both", f.node, virtualNode, controlNode)
	}
	sel, err := w.selection(f)
	if err != nil {
		return err
	}
	images, err := buildImages(ctx, filepath.Join(w.work, "images"), w.binDir, out)
	if err != nil || f.images {
		return err
	}
	return w.runOnAll(ctx, nodes, sel, images, f, out)
}

// findWorkspace returns the workspace of the repository in the working directory.
func findWorkspace() (workspace, error) {
	root, err := os.Getwd()
	if err != nil {
		return workspace{}, err
	}
	if _, err := os.Stat(filepath.Join(root, "test", "conformance", "doc.go")); err != nil {
		return workspace{}, errors.New("run this from the root of the repository")
	}
	return workspace{root: root, binDir: filepath.Join(root, "bin"), work: filepath.Join(root, ".dev", "conformance")}, nil
}

func (w workspace) selection(f flags) (selection, error) {
	if f.class != "" {
		return storageSelection(f)
	}
	s := selection{focus: f.focus, skip: f.skip, procs: f.procs, policies: f.sig == netpolSIG}
	s.network = s.policies || f.sig == networkSIG || f.sig == usersSIG || f.sig == "node" && !f.short
	switch {
	case f.short:
		specs, err := shortSpecs(filepath.Join(w.root, "test", "conformance", "short.txt"))
		if err != nil {
			return s, err
		}
		s.focus = specs
	case f.serial:
		s.procs, s.labels = 1, serialLabels
		if f.focus == "" && f.skip == "" {
			s.keepAs = "sig-" + f.sig + ", serial"
		}
	case s.policies && f.focus == "" && f.skip == "":
		s.keepAs, s.focus, s.skip = "NetworkPolicy", netpolFocus, netpolSkip
	case f.sig == usersSIG && f.focus == "" && f.skip == "":
		s.keepAs, s.focus, s.skip = "user namespaces", usersFocus, defaultSkip
	case f.focus == "" && f.skip == "":
		s.keepAs, s.skip = "sig-"+f.sig, defaultSkip
	}
	if s.focus == "" {
		s.focus = focusOf(f.sig)
	}
	if s.skip == "" && !f.short && s.keepAs == "" && !f.serial {
		s.skip = defaultSkip
	}
	return s, nil
}

// runOnAll runs the suite on each node. If sel.keepAs is set, it also saves the results in the repository, writes
// docs/reference/conformance.md, and returns an error if the results do not match reasons.yaml.
func (w workspace) runOnAll(
	ctx context.Context, nodes []string, sel selection, images *archive, f flags, out io.Writer,
) error {
	var errs []error
	for _, node := range nodes {
		got, err := w.runOn(ctx, node, sel, images, f.leave, out)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%s: %s\n", node, got.summary())
		if f.short && got.count(failed) > 0 {
			errs = append(errs, fmt.Errorf("%s: %s, but all specs of short.txt must pass; see %s",
				node, got.summary(), filepath.Join(w.nodeDir(node), "e2e.log")))
		}
		if sel.keepAs == "" {
			continue
		}
		if err := keep(w.root, node, sel.keepAs, got); err != nil {
			return err
		}
	}
	if sel.keepAs != "" {
		errs = append(errs, w.writeDocs(out))
	}
	return errors.Join(errs...)
}

// runOn starts a node's cluster and runs the suite. Unless leave is true, it stops the cluster, even after an error.
func (w workspace) runOn(
	ctx context.Context, node string, sel selection, images *archive, leave bool, out io.Writer,
) (got *suiteRun, err error) {
	dir := w.nodeDir(node)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	slot, err := testbed.Lease("conformance-" + node)
	if err != nil {
		return nil, err
	}
	defer func() {
		if leave {
			fmt.Fprintln(out, "The cluster keeps running in", slot.Dir())
		} else { // some specs always fail, so the logs are always of use
			err = errors.Join(err, slot.Release(true))
		}
	}()
	c, err := w.start(ctx, slot, node, sel, images, out)
	if err != nil {
		return nil, err
	}
	if sel.policies && node == controlNode {
		stop, err := startControlPolicies(ctx, c)
		if err != nil {
			return nil, err
		}
		defer stop()
	}
	if sel.class != "" {
		stop, err := w.startStorage(ctx, c, sel.class)
		if err != nil {
			return nil, err
		}
		defer stop()
	}
	software, err := softwareOf(ctx, c, node)
	if err != nil {
		return nil, err
	}
	start := time.Now()
	fmt.Fprintf(out, "Running %s\n  log: %s\n", sel.command(), filepath.Join(dir, "e2e.log"))
	if err := w.runSuite(ctx, sel, c.KubeconfigFile(), dir, out); err != nil {
		return nil, err
	}
	got = &suiteRun{
		Started:  start.UTC().Truncate(time.Second),
		Seconds:  time.Since(start).Round(time.Second).Seconds(),
		Command:  sel.command(),
		Software: software,
	}
	data, err := os.ReadFile(filepath.Join(dir, "junit.xml"))
	if err != nil {
		return nil, err
	}
	if got.Results, err = readJUnit(data); err != nil {
		return nil, err
	}
	if got.count(passed)+got.count(failed) == 0 {
		return nil, errors.New("no spec ran: -focus and -skip select none")
	}
	if err := os.WriteFile(filepath.Join(dir, "summary.txt"), []byte(got.summary()+"\n"), 0o644); err != nil {
		return nil, err
	}
	return got, writeJSON(filepath.Join(dir, "results.json"), got)
}

// writeDocs writes the generated [pages]. It returns an error if a failed spec has no entry in reasons.yaml, or
// if an entry is outdated.
func (w workspace) writeDocs(out io.Writer) error {
	byNode, reasons, err := w.load()
	if err != nil {
		return err
	}
	for file, text := range pages(byNode, reasons) {
		if err := os.WriteFile(filepath.Join(w.root, file), []byte(text), 0o644); err != nil {
			return err
		}
		fmt.Fprintln(out, "wrote", file)
	}
	errs := stale(reasons, byNode)
	for node, r := range byNode {
		if specs := unexplained(r.all(), node, reasons); len(specs) > 0 {
			errs = append(errs, fmt.Errorf("%s: %d specs fail without a reason in test/conformance/reasons.yaml:\n  %s",
				node, len(specs), strings.Join(specs, "\n  ")))
		}
	}
	return errors.Join(errs...)
}

// load reads the saved results of both nodes, and the entries of reasons.yaml.
func (w workspace) load() (map[string]results, []reason, error) {
	byNode := map[string]results{}
	for _, node := range []string{virtualNode, controlNode} {
		r, err := loadResults(w.root, node)
		if err != nil {
			return nil, nil, err
		}
		byNode[node] = r
	}
	reasons, err := loadReasons(filepath.Join(w.root, "test", "conformance", "reasons.yaml"))
	return byNode, reasons, err
}
