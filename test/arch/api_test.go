package arch_test

import (
	"flag"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
)

var printAPI = flag.Bool("print-api", false, "print the exported API, in the form of testdata/api.txt")

// testdata/api.txt lists what is exported. Whatever is exported has to stay, so the test fails
// for an addition as well as for a removal. It follows aliases, through which a method of an internal type would
// become public.
func TestPublicAPI_IsAsListed(t *testing.T) {
	now := exportedAPI(t)
	if *printAPI {
		fmt.Println(strings.Join(now, "\n"))
	}
	text, err := os.ReadFile("testdata/api.txt")
	if err != nil {
		t.Fatal(err)
	}
	released := strings.Split(strings.TrimSpace(string(text)), "\n")
	for _, line := range released {
		if !slices.Contains(now, line) {
			t.Errorf("removed or changed, which breaks programs of users: %s", line)
		}
	}
	for _, line := range now {
		if !slices.Contains(released, line) {
			t.Errorf("newly exported, for ever; list it in testdata/api.txt if that is intended: %s", line)
		}
	}
}

// exportedAPI returns one line for each name that other modules can use, sorted.
func exportedAPI(t *testing.T) (lines []string) {
	var public []string
	for _, p := range product(t) {
		if !strings.HasPrefix(p.ImportPath, "internal/") && !strings.HasPrefix(p.ImportPath, "cmd/") {
			public = append(public, module+p.ImportPath)
		}
	}
	packages := compiledPackages(t, public)
	for _, path := range public {
		p, err := packages.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range p.Scope().Names() {
			if object := p.Scope().Lookup(name); object.Exported() {
				for _, text := range describe(object) {
					lines = append(lines, strings.TrimPrefix(path, module)+": "+text)
				}
			}
		}
	}
	slices.Sort(lines)
	return lines
}

// compiledPackages builds packages, and returns an importer for them.
func compiledPackages(t *testing.T, paths []string) types.Importer {
	args := append([]string{"list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}"}, paths...)
	files := map[string]string{}
	for line := range strings.Lines(output(t, "go", args...)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(files[path])
	})
}

func describe(object types.Object) []string {
	name := object.Name()
	switch o := object.(type) {
	case *types.Const:
		return []string{fmt.Sprintf("const %s %s = %s", name, typeText(o.Type()), o.Val().ExactString())}
	case *types.Var:
		return []string{"var " + name + " " + typeText(o.Type())}
	case *types.Func:
		return []string{"func " + name + typeText(o.Type())}
	default:
		return describeType(name, types.Unalias(o.Type()))
	}
}

func describeType(name string, typ types.Type) (lines []string) {
	kind := typeText(typ.Underlying())
	switch underlying := typ.Underlying().(type) {
	case *types.Struct:
		kind = fmt.Sprintf("struct, comparable: %v", types.Comparable(typ))
		for field := range underlying.Fields() {
			if field.Exported() {
				lines = append(lines, "field "+name+"."+field.Name()+" "+typeText(field.Type()))
			}
		}
	case *types.Interface:
		kind = "interface"
	}
	ofValue := types.NewMethodSet(typ)
	methods := types.NewMethodSet(types.NewPointer(typ))
	if types.IsInterface(typ) {
		methods = ofValue
	}
	for method := range methods.Methods() {
		m, receiver := method.Obj(), name
		if ofValue.Lookup(m.Pkg(), m.Name()) == nil {
			receiver = "*" + name
		}
		if m.Exported() {
			lines = append(lines, "method ("+receiver+") "+m.Name()+typeText(m.Type()))
		}
	}
	return append(lines, "type "+name+" "+kind)
}

// typeText names packages without their path, so that a type is the same as its alias. It leaves out the names of
// parameters.
func typeText(typ types.Type) string {
	signature, isFunc := typ.(*types.Signature)
	if !isFunc {
		return types.TypeString(typ, (*types.Package).Name)
	}
	list := func(tuple *types.Tuple) string {
		var texts []string
		for v := range tuple.Variables() {
			texts = append(texts, typeText(v.Type()))
		}
		return strings.Join(texts, ", ")
	}
	params := list(signature.Params())
	if signature.Variadic() {
		params += "..."
	}
	return "(" + params + ") (" + list(signature.Results()) + ")"
}
