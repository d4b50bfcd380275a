package lint

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/report"
)

// The reader of a remedy may have only the binary.
func TestRemedies_NameFilesOnlyByURL(t *testing.T) {
	file := regexp.MustCompile(`\S+\.(md|yaml)\b`)
	for check, remedy := range remedies {
		for _, name := range file.FindAllString(remedy, -1) {
			page, isURL := strings.CutPrefix(name, report.Docs)
			if _, err := os.Stat("../../../docs/" + page); !isURL || err != nil {
				t.Errorf("the remedy of %s names %s, which is not the URL of a page in docs/", check, name)
			}
		}
	}
}
