package console

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// The file of names has a client in each line, and after a tab its label. Or it is a table, as a spreadsheet saves it.
// A value can have commas itself, as CN=acme,O=shop does, so the lines of a table are also read as plain ones. That
// does no harm, because a line counts only if its hash is that of a bucket.

// labelHeadings are what a header can call the column of the labels.
var labelHeadings = []string{
	"label", "name", "display name", "client name", "customer name", "company name", "tenant name",
}

// maxTitleRows is how many rows can stand above the header.
const maxTitleRows = 5

// parseNames reads the file. IsCSV is true if its name says that it is a table. IsKey has the keys of the
// policies, in lower case.
func parseNames(content []byte, isCSV bool, isKey map[string]bool) (*nameList, error) {
	decoded, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), content)
	if err != nil || slices.Contains(decoded, 0) {
		return nil, errors.New("this is no text in UTF-8, or in UTF-16 with a byte order mark: save it as CSV in UTF-8")
	}
	text := strings.ReplaceAll(strings.ReplaceAll(string(decoded), "\r\n", "\n"), "\r", "\n")
	isUTF16 := slices.Contains(content, 0)
	separator, isTable := separatorOf(text, isCSV || isUTF16)
	if !isTable {
		return parseLines(text), nil
	}
	before := &nameList{}
	if separator != '\t' { // Of two clients with the same bucket, the later one counts.
		before = parseLines(text)
	}
	all, err := withTable(*before, text, separator, isKey)
	hasColumns := separator != '\t' && strings.ContainsRune(text, separator)
	switch {
	case err != nil && (isCSV || isUTF16) && hasColumns:
		return nil, fmt.Errorf("%w: put the cell between quotes, and double each quote in it", err)
	case err != nil:
		return parseLines(text), nil
	default:
		return all, nil
	}
}

// dataLines yields the lines that are neither empty nor comments, without the spaces around them.
func dataLines(text string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for line := range strings.Lines(text) {
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' && !yield(line) {
				return
			}
		}
	}
}

func parseLines(text string) *nameList {
	clients := &nameList{records: make([]byte, 0, len(text))}
	for line := range dataLines(text) {
		given, label, hasTab := strings.Cut(line, "\t")
		if hasTab && strings.Contains(given, "=") && parseKeys(line).pairs != nil { // Tabs separate its pairs.
			given, label = line, ""
		}
		given, label = strings.TrimSpace(given), unquote(strings.TrimSpace(label))
		if value := unquote(given); value != given && value != "" { // The quotes can also be part of the value.
			clients.add(value, label)
		}
		clients.add(given, label)
	}
	return clients
}

var quotedCell = regexp.MustCompile(`^"([^"]|"")*"$`)

// unquote removes the quotes that a spreadsheet puts around a cell.
func unquote(cell string) string {
	if !strings.HasPrefix(cell, `"`) || !quotedCell.MatchString(cell) {
		return cell
	}
	return strings.ReplaceAll(cell[1:len(cell)-1], `""`, `"`)
}

// separatorOf returns the separator that most lines have outside quotes. Unless the text is known to come from a
// spreadsheet, it is a table only if that holds for most lines, and a tab means plain lines.
func separatorOf(text string, isOfSpreadsheet bool) (separator rune, isTable bool) {
	counts, total := map[rune]int{}, 0
	for line := range dataLines(text) {
		if total++; total == 1 && len(line) == len("sep=;") && strings.HasPrefix(line, "sep=") { // Excel reads this line.
			return rune(line[len("sep=")]), true
		}
		for _, candidate := range "\t;," {
			if hasUnquoted(line, candidate) {
				counts[candidate]++
			}
		}
	}
	if counts['\t'] > 0 && (!isOfSpreadsheet || counts['\t'] >= max(counts[';'], counts[','])) {
		return '\t', isOfSpreadsheet
	}
	separator = ','
	if counts[';'] > 0 && counts[';'] >= counts[','] {
		separator = ';'
	}
	return separator, isOfSpreadsheet || 2*counts[separator] > total
}

func hasUnquoted(line string, separator rune) bool {
	isQuoted := false
	for part := range strings.SplitSeq(line, `"`) {
		if !isQuoted && strings.ContainsRune(part, separator) {
			return true
		}
		isQuoted = !isQuoted
	}
	return false
}

// withTable returns a list with the rows of a table added.
func withTable(before nameList, text string, separator rune, isKey map[string]bool) (*nameList, error) {
	if !utf8.ValidString(text) { // Excel saves plain CSV in the code page of Windows.
		text, _ = charmap.Windows1252.NewDecoder().String(text) // It accepts every byte.
	}
	before.records = slices.Grow(before.records, len(text))
	read := func(hasLazyQuotes bool) (*nameList, error) {
		r := csv.NewReader(strings.NewReader(text))
		r.Comma, r.Comment, r.FieldsPerRecord, r.TrimLeadingSpace = separator, '#', -1, separator != '\t'
		r.LazyQuotes = hasLazyQuotes
		all := before
		return &all, all.addTable(r, isKey)
	}
	all, err := read(false)
	if errors.Is(err, csv.ErrBareQuote) { // A quote within a cell, as in 12" pipe, is a part of it.
		return read(true)
	}
	return all, err
}

// readRows returns up to so many rows that are not empty, without spaces around their cells.
func readRows(r *csv.Reader, most int) (rows [][]string, err error) {
	for len(rows) < most {
		row, err := r.Read()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
		for i, cell := range row {
			row[i] = strings.TrimSpace(strings.ReplaceAll(cell, "\n", " "))
		}
		if cmp.Or(row...) != "" && row[0] != "sep=" {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// addTable takes the value from the first column and the label from the second, unless a header names the labels.
func (l *nameList) addTable(r *csv.Reader, isKey map[string]bool) error {
	const rowsAtOnce = 1024
	rows, err := readRows(r, rowsAtOnce)
	header, labelAt, rows := cutHeader(rows, isKey)
	for i, heading := range header {
		if i != labelAt && heading != "" {
			l.headings = append(l.headings, heading)
		}
	}
	for ; len(rows) > 0; rows, err = readRows(r, rowsAtOnce) {
		for _, row := range rows {
			l.addRow(row, header, labelAt)
		}
	}
	return err
}

func (l *nameList) addRow(row, header []string, labelAt int) {
	if header == nil && strings.Contains(row[0], "=") {
		if all := strings.Join(row, " "); parseKeys(all).value == "" { // Each cell is a pair.
			l.add(strings.TrimSpace(all), "")
			return
		}
	}
	var label string
	var cells []string
	for i, cell := range row {
		switch {
		case i == labelAt:
			label = cell
		case i < len(header) && header[i] != "":
			cells = append(cells, cell)
		}
	}
	value := row[0]
	if len(cells) > 0 {
		value = cells[0]
	}
	if value != "" {
		l.add(value, label, cells...)
	}
}

// cutHeader returns the header, the column of the labels and the rows below. A header has one of labelHeadings, or
// a key and a column left for the labels. Any other is not recognized, and becomes a client that no request has.
func cutHeader(rows [][]string, isKey map[string]bool) (header []string, labelAt int, rest [][]string) {
	spaced := strings.NewReplacer("_", " ", "-", " ")
	for i, row := range rows[:min(len(rows), 1+maxTitleRows)] {
		for _, heading := range labelHeadings {
			at := slices.IndexFunc(row, func(cell string) bool { return strings.EqualFold(spaced.Replace(cell), heading) })
			if at >= 0 && cmp.Or(slices.Delete(slices.Clone(row), at, at+1)...) != "" {
				return row, at, rows[i+1:]
			}
		}
	}
	namesKey := func(cell string) bool { return isKey[strings.ToLower(cell)] }
	top := slices.IndexFunc(rows, func(row []string) bool { return cmp.Or(row[1:]...) != "" }) // below any title
	if top >= 0 && top <= maxTitleRows && slices.ContainsFunc(rows[top], namesKey) {
		for at, cell := range rows[top] {
			if at > 0 && cell != "" && !namesKey(cell) { // The first column has values, which can be secret.
				return rows[top], at, rows[top+1:]
			}
		}
	}
	return nil, 1, rows
}
