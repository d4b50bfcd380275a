package excerpt

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestExcerpts_AreInTheirPages(t *testing.T) {
	for _, e := range all {
		t.Run(filepath.Base(e.page), func(t *testing.T) { e.Text(t) })
	}
}

func TestExcerpts_AreAllThatTestsUnderAControlPlaneRead(t *testing.T) {
	files, _ := filepath.Glob("../../platform/*/*_test.go")
	page, checked := regexp.MustCompile(`"[./]*docs/[^"]*"`), 0
	for _, file := range files {
		if text := kit.Read(t, file); strings.HasPrefix(text, "//go:build controlplane") {
			checked++
			if found := page.FindString(text); found != "" {
				t.Errorf("%s reads %s itself: add an excerpt", file, found)
			}
		}
	}
	if checked == 0 {
		t.Error("found no such test")
	}
}
