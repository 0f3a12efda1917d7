// Command api prints the incompatible changes between the exported Go APIs of two versions of a module:
//
//	api OLD-DIRECTORY NEW-DIRECTORY
//
// It differs from the command apidiff in two points: a type may move to another package of the module if an alias keeps
// its old name, and an internal package may move if it keeps its name.
package main

import (
	"errors"
	"fmt"
	"go/types"
	"os"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: api OLD-DIRECTORY NEW-DIRECTORY")
		os.Exit(2)
	}
	changes, err := breaks(os.Args[1], os.Args[2])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	for _, change := range changes {
		fmt.Println(change)
	}
}

// breaks returns the incompatible changes between the modules in two directories.
func breaks(oldDir, newDir string) (changes []string, err error) {
	old, err := load(oldDir)
	if err != nil {
		return nil, err
	}
	current, err := load(newDir)
	if err != nil {
		return nil, err
	}
	undoInternalMoves(old, current)
	changes = undoMoves(old, current)
	for _, change := range apidiff.ModuleChanges(old, current).Changes {
		if !change.Compatible {
			changes = append(changes, change.Message)
		}
	}
	return changes, nil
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
		if !slices.Contains(strings.Split(p.PkgPath, "/"), "internal") {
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
