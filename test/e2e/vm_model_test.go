package e2e

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
)

var (
	vmSeed  = flag.Uint64("vm-seed", 1, "seed of the verbs in TestVMVerbs*")
	vmSteps = flag.Int("vm-steps", 0, "number of those verbs, unless it is 0")
)

// TestVMVerbs runs random verbs on VMs with similar names, some at once and some killed. After each, all VMs and
// snapshots must have the data of a model. The VMs wait for an upload, so no guest runs.
func TestVMVerbs(t *testing.T) {
	t.Parallel()
	newVMModel(t, false).run(40)
}

// TestVMVerbsWithGuests also starts, stops and suspends the VMs. The model then has their memories, too.
//
//test:lane test-vm-verbs
func TestVMVerbsWithGuests(t *testing.T) { newVMModel(t, true).run(30) }

// A modelVM is what a VM must have.
type modelVM struct {
	disk modelData
	// snapshots maps a name to the data.
	snapshots map[string]modelData
	// source is not nil while the VM is a clone without its copy.
	source *modelVM
	// runs is true while the VM has a guest.
	runs bool
	// settle learns what a killed command has done. It is nil if there was none.
	settle func()
}

// modelData has the word in a volume, and that in the guest's memory. The latter is empty without a memory.
type modelData struct{ word, memory string }

type vmModel struct {
	vmSite
	random *rand.Rand
	vms    map[string]*modelVM
	// left maps "VM SNAPSHOT" to the data of a snapshot whose VM was deleted with kubectl.
	left  map[string]modelData
	words int
}

var vmNames, snapshotNames = []string{"db", "db-0", "db-0-0"}, []string{"a", "b"}

func newVMModel(t *testing.T, guests bool) *vmModel {
	return &vmModel{
		vmSite: newVMSite(t, guests), random: rand.New(rand.NewPCG(*vmSeed, 0)),
		vms: map[string]*modelVM{}, left: map[string]modelData{},
	}
}

func pick[T any](m *vmModel, from ...T) T { return from[m.random.IntN(len(from))] }

func (m *vmModel) run(steps int) {
	if *vmSteps > 0 {
		steps = *vmSteps
	}
	verbs := []func(string, *modelVM){
		m.snapshot, m.snapshot, m.snapshot, m.killSnapshot, m.restore, m.restore, m.killRestore, m.restoreTwice,
		m.deleteSnapshot, m.clone, m.deleteTwice, m.deleteByHand,
	}
	if m.guests {
		verbs = append(verbs, m.stop, m.suspend, m.suspend, m.killSuspend, m.killSuspend, m.start, m.start, m.start, m.start)
	}
	for step := range steps {
		name := pick(m, vmNames...)
		m.t.Logf("seed %d, step %d", *vmSeed, step)
		switch vm := m.settled(name); {
		case vm == nil:
			m.create(name)
		case vm.source != nil:
			m.completeClone(name, vm)
		default:
			pick(m, verbs...)(name, vm)
		}
		m.check()
	}
	for _, name := range vmNames {
		m.settled(name)
	}
	m.check()
}

func (m *vmModel) settled(name string) *modelVM {
	vm := m.vms[name]
	if vm != nil && vm.settle != nil {
		settle := vm.settle
		vm.settle = nil
		settle()
	}
	return vm
}

// check compares all that no killed command may still change.
func (m *vmModel) check() {
	m.t.Helper()
	var vms []struct{ Name, State string }
	var snapshots []struct {
		VM, Name string
		Complete bool
	}
	must(m.t, json.Unmarshal([]byte(m.must("list", "-o", "json")), &vms))
	must(m.t, json.Unmarshal([]byte(m.must("snapshots", "-o", "json")), &snapshots))
	var got []string
	for _, listed := range vms {
		got = append(got, listed.Name)
		vm := m.vms[listed.Name]
		if vm == nil || vm.settle != nil || vm.source != nil {
			continue
		}
		want := map[bool]string{true: "Suspended", false: "Stopped"}[vm.disk.memory != ""]
		if vm.runs {
			want = "Running"
		}
		if word := m.read(rootOf(listed.Name)); word != vm.disk.word || listed.State != want {
			m.t.Fatalf("VM %s is %s with the data %q, want %s with %q", listed.Name, listed.State, word, want, vm.disk.word)
		}
	}
	if want := slices.Sorted(maps.Keys(m.vms)); !slices.Equal(got, want) {
		m.t.Fatalf("got the VMs %v, want %v", got, want)
	}
	want := maps.Clone(m.left)
	for name, vm := range m.vms {
		for snapshot, data := range vm.snapshots {
			want[name+" "+snapshot] = data
		}
	}
	for _, s := range snapshots {
		data, known := want[s.VM+" "+s.Name]
		if vm := m.vms[s.VM]; !s.Complete || !known && vm != nil && vm.settle != nil {
			continue
		} else if word := m.read(rootOf(s.VM) + "." + s.Name); !known || word != data.word {
			m.t.Fatalf("snapshot %s of %s has the data %q, want %q", s.Name, s.VM, word, data.word)
		}
		delete(want, s.VM+" "+s.Name)
	}
	if len(want) > 0 {
		m.t.Fatalf("these snapshots are not listed: %v", want)
	}
}

func (m *vmModel) newWord() string { m.words++; return fmt.Sprint("word", m.words) }

// change writes other data, so that a late or a wrong copy shows.
func (m *vmModel) change(name string, vm *modelVM) {
	vm.disk.word = m.newWord()
	if m.write(rootOf(name), vm.disk.word); vm.runs {
		vm.disk.memory = vm.disk.word
		m.must("exec", name, "--", "sh", "-c", "echo "+vm.disk.memory+" >/dev/word")
	}
}

// expect wants success if and only if the model allows the verb.
func (m *vmModel) expect(allowed bool, args ...string) bool {
	m.t.Helper()
	if out, err := m.vm(args...); (err == nil) != allowed {
		m.t.Fatalf("vm %s: got the error %v, want success: %v\n%s", strings.Join(args, " "), err, allowed, out)
	}
	return allowed
}

func (m *vmModel) create(name string) {
	vm := &modelVM{snapshots: map[string]modelData{}, runs: m.guests}
	m.createVM(name)
	m.vms[name] = vm
	m.change(name, vm)
}

// isFree reports whether no snapshot has the name.
func (m *vmModel) isFree(name, snapshot string) bool {
	_, own := m.vms[name].snapshots[snapshot]
	_, left := m.left[name+" "+snapshot]
	return !own && !left
}

// copied returns what a snapshot gets. That of a running VM has no memory.
func (vm *modelVM) copied() modelData {
	if vm.runs {
		return modelData{word: vm.disk.word}
	}
	return vm.disk
}

func (m *vmModel) snapshot(name string, vm *modelVM) {
	if snapshot := pick(m, snapshotNames...); m.expect(m.isFree(name, snapshot), "snapshot", name, snapshot) {
		vm.snapshots[snapshot] = vm.copied()
	}
	m.change(name, vm)
}

// kill ends a command at a random point of its order.
func (m *vmModel) kill(name string, args ...string) (result func() string) {
	signal := pick(m, syscall.SIGKILL, syscall.SIGHUP, syscall.SIGINT)
	return m.interrupt(name, signal, pick(m, "placed", "accepted", "started", "prepared", "confirmed"), args...)
}

func (m *vmModel) killSnapshot(name string, vm *modelVM) {
	snapshot := pick(m, snapshotNames...)
	if !m.isFree(name, snapshot) {
		m.deleteNamedSnapshot(name, snapshot)
	}
	var leave func()
	if !vm.runs && pick(m, true, false) {
		leave = m.occupy(rootOf(name))
	}
	data, result := vm.copied(), m.kill(name, "snapshot", name, snapshot)
	vm.disk.word = m.newWord()
	if m.write(rootOf(name), vm.disk.word); leave != nil {
		leave()
	}
	vm.settle = func() {
		state := result()
		if taken := m.hasVolume(rootOf(name) + "." + snapshot); taken && state != "failed" {
			vm.snapshots[snapshot] = data
		} else if taken || state == "done" {
			m.t.Fatalf("the result of snapshot %s of %s is %q, and it has a volume: %v", snapshot, name, state, taken)
		}
	}
}

// anySnapshot mostly returns one that the VM has, or that an earlier one has left.
func (m *vmModel) anySnapshot(name string) string {
	for range 3 {
		if snapshot := pick(m, snapshotNames...); !m.isFree(name, snapshot) {
			return snapshot
		}
	}
	return pick(m, snapshotNames...)
}

func (m *vmModel) restore(name string, vm *modelVM) {
	snapshot := m.anySnapshot(name)
	if data, own := vm.snapshots[snapshot]; m.expect(own, m.restoring(name, snapshot)...) {
		m.restored(name, vm, data)
	}
	m.check()
	m.change(name, vm)
}

func (m *vmModel) restoring(name, snapshot string) []string {
	args := []string{"restore", name, snapshot, "--yes", "--timeout=5m"}
	if m.guests {
		args = append(args, "--force")
	}
	return args
}

func (m *vmModel) restored(name string, vm *modelVM, data modelData) {
	if vm.disk = data; vm.runs {
		m.checkMemory(name, vm)
	}
}

// withSnapshots stops the VM, and gives it all snapshots, each with its own data.
func (m *vmModel) withSnapshots(name string, vm *modelVM) {
	if vm.runs {
		m.stop(name, vm)
	}
	for _, snapshot := range snapshotNames {
		if _, own := vm.snapshots[snapshot]; own {
			continue
		} else if !m.isFree(name, snapshot) {
			m.deleteNamedSnapshot(name, snapshot)
		}
		m.must("snapshot", name, snapshot)
		vm.snapshots[snapshot] = vm.copied()
		m.change(name, vm)
	}
}

func (m *vmModel) killRestore(name string, vm *modelVM) {
	m.withSnapshots(name, vm)
	snapshot := pick(m, snapshotNames...)
	result := m.kill(name, m.restoring(name, snapshot)...)
	vm.settle = func() {
		if state := result(); state == "done" || state == "" && m.read(rootOf(name)) == vm.snapshots[snapshot].word {
			vm.disk = vm.snapshots[snapshot]
		}
		m.check()
		m.change(name, vm)
	}
}

// restoreTwice wants the data of a command that reports success. The other one may say that the VM is busy.
func (m *vmModel) restoreTwice(name string, vm *modelVM) {
	m.withSnapshots(name, vm)
	outputs, errs := m.atOnce(m.restoring(name, "a"), m.restoring(name, "b"))
	word, succeeded := m.read(rootOf(name)), 0
	for i, snapshot := range snapshotNames {
		if errs[i] != nil && !strings.Contains(outputs[i], "is busy with the restore") {
			m.t.Fatalf("the restore of %s has failed for another reason: %s", snapshot, outputs[i])
		} else if errs[i] == nil {
			if succeeded++; vm.snapshots[snapshot].word == word {
				vm.disk = vm.snapshots[snapshot]
			}
		}
	}
	if succeeded == 0 || vm.disk.word != word {
		m.t.Fatalf("the VM has %q after these restores:\n%s", word, strings.Join(outputs, "\n"))
	}
	m.change(name, vm)
}

func (m *vmModel) deleteSnapshot(name string, _ *modelVM) {
	m.deleteNamedSnapshot(name, m.anySnapshot(name))
}

func (m *vmModel) deleteNamedSnapshot(name, snapshot string) {
	if !m.isFree(name, snapshot) {
		m.must("delete-snapshot", name, snapshot, "--yes")
		delete(m.vms[name].snapshots, snapshot)
		delete(m.left, name+" "+snapshot)
	}
}

// clone makes a VM for which no client has room, and then tries to delete its source.
func (m *vmModel) clone(name string, vm *modelVM) {
	free := slices.IndexFunc(vmNames, func(other string) bool { return m.vms[other] == nil })
	if free < 0 || vm.runs || vm.disk.memory != "" {
		m.deleteTwice(name, vm)
		return
	}
	m.must("resize", name, "--memory=900Gi")
	m.cloneWithoutRoom(name, vmNames[free])
	m.must("resize", name, "--memory=192Mi")
	m.vms[vmNames[free]] = &modelVM{source: vm, snapshots: map[string]modelData{}}
	m.deleteTwice(name, vm)
}

func (m *vmModel) completeClone(name string, vm *modelVM) {
	for other, source := range m.vms {
		if source == vm.source {
			m.settled(other)
			m.makeRoom(name)
			vm.disk, vm.source, vm.runs = modelData{word: source.disk.word}, nil, m.guests
			m.check()
			m.change(name, vm)
			return
		}
	}
	// Its source was deleted by hand. Another VM may have that name by now.
	m.wantNoCopy(name)
	m.deleteTwice(name, vm)
}

func (m *vmModel) deleteTwice(name string, vm *modelVM) {
	needed := slices.ContainsFunc(slices.Collect(maps.Values(m.vms)), func(other *modelVM) bool { return other.source == vm })
	if m.expect(!needed, "delete", name, "--yes") {
		delete(m.vms, name)
		m.expect(false, "delete", name, "--yes")
	}
}

func (m *vmModel) deleteByHand(name string, vm *modelVM) {
	m.deleteWithKubectl(name)
	delete(m.vms, name)
	for snapshot, data := range vm.snapshots {
		m.left[name+" "+snapshot] = data
	}
}

func (m *vmModel) stop(name string, vm *modelVM) {
	if m.expect(vm.runs || vm.disk.memory == "", "stop", name, "--force") {
		vm.runs, vm.disk.memory = false, ""
	}
}

func (m *vmModel) start(name string, vm *modelVM) {
	m.must("start", name)
	vm.runs = true
	m.checkMemory(name, vm)
	m.change(name, vm)
}

func (m *vmModel) checkMemory(name string, vm *modelVM) {
	m.t.Helper()
	if got := strings.TrimSpace(m.must("exec", name, "--", "sh", "-c", "cat /dev/word 2>/dev/null; true")); got != vm.disk.memory {
		m.t.Fatalf("VM %s has %q in its memory, want %q", name, got, vm.disk.memory)
	}
}

func (m *vmModel) suspend(name string, vm *modelVM) {
	if m.expect(vm.runs || vm.disk.memory != "", "suspend", name) {
		vm.runs = false
	}
}

// killSuspend wants the memory to last, in a guest that goes on or in a saved one.
func (m *vmModel) killSuspend(name string, vm *modelVM) {
	m.start(name, vm)
	result := m.kill(name, "suspend", name)
	vm.settle = func() {
		state := result()
		if vm.runs = m.awaitRest(name); vm.runs == (state == "done") {
			m.t.Fatalf("the result of the suspend is %q, and the VM runs: %v", state, vm.runs)
		}
		m.start(name, vm)
	}
}
