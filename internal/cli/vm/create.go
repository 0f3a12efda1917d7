package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
)

// create has the flags of that verb.
type create struct {
	design
	imageName, checksum, diskFile, keyFile, userDataFile string
	// dryRun is "", "none", "client" or "server", as for kubectl.
	dryRun string
	output format
	wait   bool
	// diskGiven is false if the size of the disk is a default.
	diskGiven bool
}

func createCommand(f *flags) *cobra.Command {
	c := &create{}
	cmd := f.waiting(&cobra.Command{
		Use: "create NAME (--image IMAGE | --disk-file FILE)", Short: "Create a VM that lasts, and wait until a login works",
		Example: `  kubectl nomad vm create web --image ubuntu:24.04 --cpus 2 --memory 4Gi
  kubectl nomad vm create erp --disk-file erp.vmdk --lan office --mac 00:50:56:00:00:07
  kubectl nomad vm create web --image debian:13 --dry-run -o yaml > web.yaml`,
		Args: cobra.ExactArgs(1), ValidArgsFunction: cobra.NoFileCompletions,
	}, c.run)
	flags := cmd.Flags()
	flags.StringVar(&c.imageName, "image", "", "a name from vm images, a URL, or a container disk")
	flags.StringVar(&c.checksum, "checksum", "", "checksum of an image at a URL, such as sha256:...")
	flags.StringVar(&c.diskFile, "disk-file", "", "disk on this machine to upload: qcow2, raw, VMDK, VHD, VHDX, VDI or OVA")
	c.bind(flags, " (default 1)", " (default 1Gi)", " (default 10Gi, or what --disk-file needs)")
	flags.StringVar(&c.keyFile, "ssh-key", "", "file with public keys, or none (default: yours in ~/.ssh or in ssh-agent)")
	flags.StringVar(&c.userDataFile, "user-data", "", "file with user-data for cloud-init, or - for standard input")
	flags.BoolVar(&c.uefi, "uefi", false, "boot with UEFI instead of a BIOS")
	flags.BoolVar(&c.screen, "screen", false, "give the VM a screen, for vm vnc")
	flags.BoolVar(&c.keepAddress, "keep-address", false, "keep the VM's address in the pod network through stops and moves")
	flags.StringVar(&c.lan, "lan", "", "name of a LAN of the site, in which the VM gets a card")
	flags.StringVar(&c.mac, "mac", "", "MAC of that card")
	flags.StringVar(&c.class, "storage-class", "", "class of the root disk's claim (default "+claimcheck.Class+")")
	flags.StringVar((*string)(&c.site), "site", "", "site of the VM, if the cluster uses several Nomads")
	flags.StringVar(&c.dryRun, "dry-run", "", "create nothing; with server, make all checks")
	flags.Lookup("dry-run").NoOptDefVal = "client"
	flags.VarP(&c.output, "output", "o", "print the manifest as json or yaml; needs --dry-run")
	flags.BoolVar(&c.wait, "wait", true, "wait until a login works")
	cmd.MarkFlagsOneRequired("image", "disk-file")
	cmd.MarkFlagsMutuallyExclusive("image", "disk-file")
	cmd.MarkFlagsMutuallyExclusive("checksum", "disk-file")
	_ = cmd.RegisterFlagCompletionFunc("image", // the flag exists
		func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
			s, err := f.connect(cmd)
			if err != nil {
				return nil, cobra.ShellCompDirectiveError
			}
			list, _ := s.images(cmd.Context(), c.site) // the built-in names remain
			return slices.Sorted(maps.Keys(list.All())), cobra.ShellCompDirectiveNoFileComp
		})
	return cmd
}

func (c *create) run(ctx context.Context, s *session, args []string) error {
	c.name = args[0]
	file, err := c.complete(ctx, s)
	if err != nil {
		return err
	} else if file != nil {
		defer file.Close()
	}
	set, secret := c.statefulSet(), secretFor(c.name, c.userData)
	if c.dryRun == "client" {
		if err := file.checkFirmware(&set.Spec.Template); err != nil { // the user may add a firmware to the manifest
			s.show.note("Warning: %v", err)
		}
		return c.print(s, set, secret)
	}
	all, err := s.inventory(ctx, s.namespace)
	if err != nil {
		return err
	}
	m := awaitingUpload(all, set)
	repeated := again{c, s, m}
	if m == nil {
		if err = file.checkFirmware(&set.Spec.Template); err == nil {
			err = c.check(ctx, s, all, set, secret)
		}
	} else if err = repeated.check(ctx, set); err == nil {
		err = file.checkFirmware(&m.template)
	}
	if err != nil {
		return err
	}
	if c.dryRun == "server" {
		return c.print(s, set, secret)
	}
	if m == nil {
		if m, err = s.createSet(ctx, set, secret); err != nil {
			return err
		}
		s.show.note("Created StatefulSet %s.", c.name)
	} else {
		s.show.note("VM %s exists, and has not started. It gets the file if it has no disk yet.", c.name)
	}
	st := s.beginStart(ctx, m, nil)
	clear(st.seen) // all its events are news
	if repeated.vm != nil {
		err = repeated.grow(ctx, st)
	}
	if file != nil && err == nil {
		if err = file.upload(ctx, st); err != nil && ctx.Err() != nil {
			err = fmt.Errorf("%w\nto upload the file, run the same command again", err)
		}
	}
	if err == nil && !c.wait {
		fmt.Fprintf(s.out, "VM %s is starting. To wait for it, run:\n  %s\n", c.name, s.hint("start", c.name))
		return nil
	} else if err == nil {
		err = c.awaitLogin(ctx, st)
	}
	if err != nil {
		return fmt.Errorf("%w\nthe VM stays: to remove it, run %s", err, s.hint("delete", c.name))
	}
	return nil
}

// complete checks the flags, and adds the defaults. It returns the file to upload, or nil.
func (c *create) complete(ctx context.Context, s *session) (file *diskFile, err error) {
	if c.dryRun == "none" {
		c.dryRun = ""
	}
	switch err := checkName("VM", c.name); {
	case err != nil:
		return nil, err
	case !slices.Contains([]string{"", "client", "server"}, c.dryRun):
		return nil, fmt.Errorf("--dry-run: %q is invalid: use client or server", c.dryRun)
	case c.output != "" && c.dryRun == "":
		return nil, errors.New("--output needs --dry-run")
	case c.uefi && !c.memory.IsZero() && c.memory.Value() < vmlimits.LeastUEFIMemoryMB*mebibyte:
		return nil, fmt.Errorf("--memory: UEFI needs at least %dMi", vmlimits.LeastUEFIMemoryMB)
	case c.mac != "" && c.lan == "":
		return nil, errors.New("--mac needs --lan")
	case c.mac != "":
		mac, err := vmlan.ParseMAC(c.mac)
		if c.mac = mac.String(); err != nil {
			return nil, fmt.Errorf("--mac: %w", err)
		}
	}
	if c.keys, err = publicKeys(ctx, c.keyFile); errors.Is(err, errNoKey) && c.diskFile != "" {
		err = nil // such a guest has its own accounts
	}
	if err = cmp.Or(err, c.readUserData(s.in)); err != nil {
		return nil, err
	}
	if c.diskGiven = !c.disk.IsZero(); c.diskFile == "" {
		list, err := s.images(ctx, c.site)
		if err == nil {
			c.image, err = s.resolve(list, c.imageName)
		}
		if c.image.Checksum = cmp.Or(c.checksum, c.image.Checksum); err != nil {
			return nil, err
		}
	} else if file, err = openDisk(c.diskFile); err != nil {
		return nil, fmt.Errorf("--disk-file: %w", err)
	} else if c.image.Image = file.image(); c.diskGiven && c.disk.Value() < file.inside.Size {
		return nil, errors.Join(fmt.Errorf("--disk: the disk in %s needs %s: use --disk %[2]s or more",
			c.diskFile, wholeGi(file.inside.Size)), file.Close())
	} else if !c.diskGiven && file.inside.Size > 10<<30 {
		c.disk.Quantity = *wholeGi(file.inside.Size)
	}
	for q, usual := range map[*quantity]string{&c.cpus: "1", &c.memory: "1Gi", &c.disk: "10Gi"} {
		if q.IsZero() {
			q.Quantity = resource.MustParse(usual)
		}
	}
	c.class = cmp.Or(c.class, c.site.Object(claimcheck.Class))
	return file, nil
}

func wholeGi(bytes int64) *resource.Quantity { return roundUp(bytes, 1<<30) }

func (c *create) check(ctx context.Context, s *session, all inventory, set *appsv1.StatefulSet, secret *corev1.Secret) error {
	claim := set.Spec.VolumeClaimTemplates[0].DeepCopy()
	claim.Name += "-" + set.Name + "-0"
	// Most users may not read classes.
	if _, err := s.kube.StorageV1().StorageClasses().Get(ctx, c.class, metav1.GetOptions{}); apierrors.IsNotFound(err) {
		return fmt.Errorf("--storage-class: %w: use one from kubectl get storageclasses", err)
	}
	for _, m := range all.machines() {
		other := m.template.Annotations
		if c.mac != "" && other[vmlan.Name] == c.lan && vmlan.MACOf(other, "").String() == c.mac {
			return fmt.Errorf("--mac: VM %s has %s in LAN %s already: use another one", m.name, c.mac, c.lan)
		}
	}
	return s.tryNew(ctx, all, set, secret, claim)
}

// tryNew makes a dry run of all objects of a new VM. secret may be nil.
func (s *session) tryNew(
	ctx context.Context, all inventory, set *appsv1.StatefulSet, secret *corev1.Secret, claims ...*corev1.PersistentVolumeClaim,
) error {
	err := s.checkFree(all, set.Name, claims)
	if err == nil {
		_, err = s.kube.AppsV1().StatefulSets(s.namespace).Create(ctx, set, dryRun)
	}
	for _, claim := range claims {
		if err == nil {
			_, err = s.kube.CoreV1().PersistentVolumeClaims(s.namespace).Create(ctx, claim, dryRun)
		}
	}
	if err == nil && secret != nil {
		_, err = s.kube.CoreV1().Secrets(s.namespace).Create(ctx, secret, dryRun)
	}
	if err != nil {
		return err
	}
	return s.tryPod(ctx, set, set.Spec.Template, false)
}

// createSet creates the StatefulSet first. So whatever a kill leaves, `vm delete` finds it. If only the Secret fails,
// createSet returns the VM with the error.
func (s *session) createSet(ctx context.Context, set *appsv1.StatefulSet, secret *corev1.Secret) (*machine, error) {
	ctx, cancel := creationContext(ctx)
	defer cancel()
	set, err := s.kube.AppsV1().StatefulSets(s.namespace).Create(ctx, set, metav1.CreateOptions{})
	if err != nil {
		return nil, err
	}
	if secret != nil {
		if _, err = s.kube.CoreV1().Secrets(s.namespace).Create(ctx, secret, metav1.CreateOptions{}); err != nil {
			err = fmt.Errorf("%w: run %s, and try again", err, s.hint("delete", set.Name))
		}
	}
	return inventory{sets: []appsv1.StatefulSet{*set}}.machines()[0], err
}

func (c *create) print(s *session, set *appsv1.StatefulSet, secret *corev1.Secret) error {
	objects := []runtime.Object{set}
	if secret != nil {
		objects = append(objects, secret)
	}
	if c.output == "" {
		fmt.Fprintf(s.out, "VM %s would be created (%s dry run).\n", c.name, c.dryRun)
		return nil
	}
	for _, object := range objects { // as with kubectl, the manifest has a namespace only if the command line has
		object.(metav1.Object).SetNamespace(s.overrides.Context.Namespace)
	}
	return writeManifest(s.out, c.output, objects...)
}
