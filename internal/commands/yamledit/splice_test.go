package yamledit

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

const splicedFilter = `name: ratelimit.generated # Ours.
typed_config:
  # Above a field.
  odd: &odd {regex: "a\\C*", text: 'it''s'} # Shared.
  rules: &rules
  # Above an item.
  - *odd # Again.
  - any: [
        {exact: /a}, # First.
        *odd # Last.
      ]
  - key: a,b
    code: 503
  again: *rules`

// valueIndex returns the index of a field's value in the content of a mapping, or -1.
func valueIndex(n *yaml.Node, key string) int {
	for i := 1; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		if n.Content[i-1].Value == key {
			return i
		}
	}
	return -1
}

func isSplicedFilter(n *yaml.Node) bool {
	i := valueIndex(n, "name")
	return i >= 0 && n.Content[i].Value == "ratelimit.generated"
}

func parse(text string) *yaml.Node {
	documents, err := envoyconf.Read([]byte(text))
	if err != nil {
		panic(err)
	}
	return documents[0].Content[0]
}

func indent(text string) string { return strings.ReplaceAll(text, "\n", "\n  ") }

// edited makes a change to each list of filters, and returns the text, which must be spliced.
func edited(t *testing.T, file string, change func(owner, filters *yaml.Node)) string {
	t.Helper()
	d, err := Read([]byte(file), isSplicedFilter)
	if err != nil {
		t.Fatalf("%v\n%s", err, file)
	}
	envoyconf.Walk(d.Root, func(n *yaml.Node) {
		i := valueIndex(n, "filters")
		if i < 0 {
			return
		}
		items := envoyconf.Items(n.Content[i])
		if n.Content[i].Kind != yaml.SequenceNode {
			n.Content[i] = &yaml.Node{Kind: yaml.SequenceNode}
		}
		n.Content[i].Content = items
		change(n, n.Content[i])
	})
	text, isReformatted, err := d.Text()
	if err != nil || isReformatted {
		t.Fatalf("error %v, reformatted %v\n%s\nwas spliced to:\n%s", err, isReformatted, file, splice(d))
	}
	return text
}

func removeFilter(owner, filters *yaml.Node) {
	filters.Content = slices.DeleteFunc(filters.Content, isSplicedFilter)
	if i := valueIndex(owner, "replies"); i >= 0 {
		owner.Content = slices.Delete(owner.Content, i-1, i+1)
	}
}

func insertFilter(at int) func(owner, filters *yaml.Node) {
	return func(owner, filters *yaml.Node) {
		filters.Content = slices.DeleteFunc(filters.Content, isSplicedFilter)
		filters.Content = slices.Insert(filters.Content, min(at, len(filters.Content)), parse(splicedFilter))
		replies := parse("mappers:\n- code: 503")
		if i := valueIndex(owner, "replies"); i >= 0 {
			owner.Content[i] = replies
		} else {
			owner.Content = append(owner.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: "replies"}, replies)
		}
	}
}

func TestSplice_WritesGeneratedTextAsItIsWithItsOwnAnchors(t *testing.T) {
	const file = "mine: &odd 1\na:\n  filters:\n  - name: router\nb:\n  filters:\n  - name: router\nlater: *odd\n"
	listener := func(odd, rules string) string {
		filter := strings.NewReplacer("&odd", "&"+odd, "*odd", "*"+odd, "&rules", "&"+rules, "*rules", "*"+rules).Replace(splicedFilter)
		return indent("\nfilters:\n- " + indent(filter) + "\n- name: router\nreplies:\n  mappers:\n  - code: 503")
	}
	want := "mine: &odd 1\na:" + listener("odd_2", "rules") + "\nb:" + listener("odd_3", "rules_2") + "\nlater: *odd\n"
	if diff := cmp.Diff(want, edited(t, file, insertFilter(0))); diff != "" {
		t.Error(diff)
	}
}

func TestSplice_FollowsTheLayoutOfTheFile(t *testing.T) {
	for file, want := range map[string]string{
		"a:\n    filters:\n        -   name: r\n":               "\n    replies:\n        mappers:\n            -   code: 503\n",
		"a:\r\n  filters:\r\n    - name: r":                     "\r\n  replies:\r\n    mappers:\r\n      - code: 503",
		"filters:\n# The router.\n- name: r\n":                  "again: *rules\n# The router.\n- name: r\n",
		"{\n\t\"filters\": [\n\t\t1\n\t]\n}":                    "{\n\t\"replies\": {\n\t\t\"mappers\": [\n\t\t\t{\n\t\t\t\t\"code\": 503\n",
		`{"filters":[1]}`:                                       `,1],"replies":{"mappers":[{"code":503}]}}`,
		"a: &a\n  filters: [r]\nb: *a # Same.\n":                "\nb: *a # Same.\n",
		"a: &a {x: 1}\nb:\n  <<: *a\n  filters: [r]\n":          "\nb:\n  x: 1\n  filters: [",
		"filters:\n  name: r # Single.\nx: 1\nx: 2\ny: \"\\/\"": "- name: r # Single.\nx: 1\nx: 2\ny: \"\\/\"",
	} {
		if got := edited(t, file, insertFilter(0)); !strings.Contains(got, want) {
			t.Errorf("%q: want %q in:\n%s", file, want, got)
		}
	}
}

// randomFile returns a file in a random style, and whether each entry of an edited list or mapping has its own lines.
func randomFile(r *rand.Rand) (file string, hasOwnLines bool) {
	pick := func(texts ...string) string { return texts[r.IntN(len(texts))] }
	step, listStep, dash := pick("  ", "   ", "    "), pick("", "  ", "    "), pick("- ", "-   ", "- # a - b\n  ", "-\n  ")
	nested := func(margin, text string) string { return strings.ReplaceAll(text, "\n", "\n"+margin) }
	gap := func() string { return pick("", "", " # c: - ]", "\n", "\n# - c", "  \n\n  # c\n") }
	inline := func() string {
		return pick("a", `"\/é\\\"]"`, "'a''#}'", "[]", "{ }", "[a, {b: c},]", "!!str 1", "a b", "&v x")
	}
	value := func() string {
		return pick(inline(), inline(), "", "a\n  b", "|\n  # a\n\n  - b\n  # a", ">- # b\n  a\n  b", "[a, # ]\n  b\n  ]", "\n- a\n- - b")
	}
	hasOwnLines = true
	file = pick("", "---\n", "# Top.\n\n") + "listeners:"
	for range 1 + r.IntN(2) {
		var filters string
		if r.IntN(4) == 0 {
			hasOwnLines = false
			filters = " [" + pick("", " ", "\n  ") + "{a: " + inline() + "}" + pick(", ", ",\n  ", " , # c\n  ") + pick("b", "'b'", "{b: }", "{b}") + pick("", ",", " # c\n  ") + "]"
		} else {
			filters = pick("", " # c", " &list", "\n# c")
			for range 1 + r.IntN(3) {
				item := "name: " + inline() + gap() + "\nconfig:" + nested(step, "\nv: "+value())
				width := len(dash) - strings.LastIndexByte(dash, '\n') - 1
				filters += nested(listStep, "\n"+dash+nested(strings.Repeat(" ", width), item)) + pick("", "\n", "\n# c")
			}
		}
		file += nested(listStep, "\n- "+nested("  ", "name: "+inline()+gap()+"\nfilters:"+filters+"\nlast: "+pick(inline(), "", "a\n  b")+gap()))
	}
	if r.IntN(4) == 0 {
		var data any
		documents, _ := envoyconf.Read([]byte(file))
		_ = documents[0].Decode(&data)
		text, _ := json.MarshalIndent(data, "", pick(step, "\t"))
		file, hasOwnLines = string(text), false
	}
	return strings.ReplaceAll(file+pick("", "\n", "\n\n"), "\n", pick("\n", "\r\n")), hasOwnLines
}

func TestSplice_OnlyAddsLinesAndIsUndoneInEveryStyle(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		file, hasOwnLines := randomFile(r)
		insert := insertFilter(r.IntN(4))
		once := edited(t, file, insert)
		if diff := cmp.Diff(once, edited(t, once, insert)) + cmp.Diff(file, edited(t, once, removeFilter)); diff != "" {
			t.Fatalf("seed %d: a second run or the removal differs:\n%s", seed, diff)
		}
		if lost := lostLine(file, once); hasOwnLines && lost != "" {
			t.Fatalf("seed %d: %s is lost in:\n%s", seed, lost, once)
		}
	}
}

func lostLine(before, after string) string {
	lines := func(text string) []string { return strings.Split(string(withLF([]byte(text))), "\n") }
	rest := lines(after)
	for _, line := range lines(before) {
		i := slices.Index(rest, line)
		if i < 0 {
			return fmt.Sprintf("%q", line)
		}
		rest = rest[i+1:]
	}
	return ""
}
