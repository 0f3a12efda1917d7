// Command api compares the exported Go API of a module with that of its releases, the oldest first:
//
//	api ADDITIONS-FILE DIRECTORY RELEASE-DIRECTORY...
//
// It fails if a program that compiles with a release might not compile any more. It also fails for each name that the
// last release lacks, unless the file has a line with it.
//
// It differs from the command apidiff in two points: a type may move to another package of the module if an alias keeps
// its old name, and an internal package may move if it keeps its name.
package main

import (
	"errors"
	"fmt"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

func main() {
	if len(os.Args) < 4 {
		fmt.Fprintln(os.Stderr, "usage: api ADDITIONS-FILE DIRECTORY RELEASE-DIRECTORY...")
		os.Exit(2)
	}
	if err := check(os.Args[1], os.Args[2], os.Args[3:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func check(additionsFile, dir string, releases []string) error {
	allowed, err := os.ReadFile(additionsFile)
	errs := []error{err}
	for i, release := range releases {
		breaks, added, err := compare(release, dir)
		if err != nil {
			return err
		}
		if len(breaks) > 0 {
			errs = append(errs, fmt.Errorf("%s\nThese changes break the Go API of commit %s: keep the old names "+
				"(docs/reference/compatibility.md)", strings.Join(breaks, "\n"), filepath.Base(release)))
		}
		added = slices.DeleteFunc(added, func(name string) bool {
			return slices.Contains(strings.Split(string(allowed), "\n"), name)
		})
		if len(added) > 0 && i == len(releases)-1 {
			errs = append(errs, fmt.Errorf("%s\nThese names would have to stay for good: put them below internal, "+
				"or add them to tools/lint/%s", strings.Join(added, "\n"), additionsFile))
		}
	}
	return errors.Join(errs...)
}

// compare returns the incompatible changes between the modules in two directories, and the new names.
func compare(oldDir, newDir string) (changes, added []string, err error) {
	old, err := load(oldDir)
	if err != nil {
		return nil, nil, err
	}
	current, err := load(newDir) // the next steps change it
	if err != nil {
		return nil, nil, err
	}
	undoInternalMoves(old, current)
	changes = undoMoves(old, current)
	for _, change := range apidiff.ModuleChanges(old, current).Changes {
		if !change.Compatible {
			changes = append(changes, change.Message)
		} else if name, isNew := strings.CutSuffix(change.Message, ": added"); isNew {
			added = append(added, name)
		}
	}
	slices.Sort(added)
	return changes, added, nil
}

// load returns the packages of a module that other modules can import.
func load(dir string) (*apidiff.Module, error) {
	loaded, err := packages.Load(&packages.Config{
		Mode: packages.NeedName | packages.NeedTypes | packages.NeedModule, Dir: dir,
	}, "./...")
	if err != nil {
		return nil, err
	}
	if len(loaded) == 0 || packages.PrintErrors(loaded) > 0 {
		return nil, errors.New("cannot load the packages in " + dir)
	}
	module := &apidiff.Module{Path: loaded[0].Module.Path}
	for _, p := range loaded {
		if p.Name != "main" && p.Types.Scope().Len() > 0 && !slices.Contains(strings.Split(p.PkgPath, "/"), "internal") {
			module.Packages = append(module.Packages, p.Types)
		}
	}
	return module, nil
}

// undoInternalMoves gives the types of each internal package that has moved their old package. Other modules can get
// such a type from an exported name, but cannot write its path.
func undoInternalMoves(old, current *apidiff.Module) {
	before := internalImports(old)
	for name, p := range internalImports(current) {
		for _, object := range p.Scope().Names() {
			t, ok := p.Scope().Lookup(object).(*types.TypeName)
			if was := before[name]; ok && was != nil && was.Path() != p.Path() {
				*t = *types.NewTypeName(t.Pos(), was, object, t.Type())
			}
		}
	}
}

// internalImports returns the internal packages that the other packages of a module use, by name.
func internalImports(m *apidiff.Module) map[string]*types.Package {
	found := map[string]*types.Package{}
	for _, p := range m.Packages {
		for _, used := range p.Imports() {
			if strings.HasPrefix(used.Path(), m.Path+"/internal/") {
				found[used.Name()] = used
			}
		}
	}
	return found
}

// undoMoves gives each type that has moved behind an alias its old package and name, in all places that use it. apidiff
// identifies a type by these two, so it then compares the fields and methods as for a type that has not moved.
//
// It returns a change for each old type that has become identical to another one, which can break a type switch.
func undoMoves(old, current *apidiff.Module) (merged []string) {
	restored := map[*types.Named]bool{}
	for _, p := range current.Packages {
		i := slices.IndexFunc(old.Packages, func(o *types.Package) bool { return o.Path() == p.Path() })
		if i < 0 {
			continue
		}
		for _, name := range p.Scope().Names() {
			was, _ := old.Packages[i].Scope().Lookup(name).(*types.TypeName)
			alias, _ := p.Scope().Lookup(name).Type().(*types.Alias)
			if was == nil || !was.Exported() || was.IsAlias() || alias == nil {
				continue
			}
			moved, ok := types.Unalias(alias).(*types.Named)
			if !ok || moved.TypeParams().Len() > 0 {
				continue
			}
			switch home := moved.Obj().Pkg(); {
			case restored[moved]:
				merged = append(merged, fmt.Sprintf("%s: merged with %s", was.Type(), moved))
			case home != nil && home != p && strings.HasPrefix(home.Path(), current.Path+"/"):
				restored[moved] = true
				*moved.Obj() = *types.NewTypeName(moved.Obj().Pos(), p, name, moved)
			}
		}
	}
	return merged
}
