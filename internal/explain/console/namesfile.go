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

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// The file of names has a client in each line, and after a tab its label. Or it is a table, as a spreadsheet saves it.
// A value can have commas itself, as CN=acme,O=shop does, so in a table without a header each whole line is a client
// too. That does no harm, because a line counts only if its hash is that of a bucket.

// labelHeadings are what a header can call the column of the labels.
var labelHeadings = []string{
	"label", "name", "display name", "client name", "customer name", "company name", "tenant name",
}

// maxTitleRows is how many rows can stand above the header.
const maxTitleRows = 5

// decodeNames returns the text of the file, with a line feed at the end of each line.
func decodeNames(content []byte) (string, error) {
	decoded, _, err := transform.Bytes(unicode.BOMOverride(unicode.UTF8.NewDecoder()), content)
	if err != nil {
		return "", err
	}
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(decoded))
	if at := strings.IndexAny(text, "\x00\ufffd"); at >= 0 { // The decoder writes U+FFFD for what it cannot read.
		return "", fmt.Errorf("line %d has a character that is not UTF-8, as in a file in Windows-1252, or in UTF-16 "+
			"without a byte order mark: save the file as CSV in UTF-8, or correct that line", 1+strings.Count(text[:at], "\n"))
	}
	return text, nil
}

// parseNames reads the text of the file. IsCSV is true if its name says that it is a table. IsKey has the keys of the
// policies, in lower case.
func parseNames(text string, isCSV bool, isKey map[string]bool) (*nameList, error) {
	clients := &nameList{records: make([]byte, 0, len(text))}
	separator, isTable := separatorOf(text, isCSV)
	if !isTable || separator == '\t' && !hasHeaderWithTabs(text, isKey) {
		clients.addLines(text)
		return clients, nil
	}
	if err := clients.addTable(text, separator, isKey); err != nil {
		return nil, fmt.Errorf("%w: put the cell between quotes, and double each quote in it", err)
	}
	return clients, nil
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

func (l *nameList) addLines(text string) {
	for line := range dataLines(text) {
		given, rest, hasTab := strings.Cut(line, "\t")
		label, _, _ := strings.Cut(strings.TrimSpace(rest), "\t")
		if hasTab && strings.Contains(given, "=") && parseKeys(line).pairs != nil { // Tabs separate its pairs.
			given, label = strings.ReplaceAll(line, "\t", " "), ""
		}
		given, label = strings.TrimSpace(given), unquote(strings.TrimSpace(label))
		if value := unquote(given); value != given && value != "" { // The quotes can also be part of the value.
			l.add(value, label)
		}
		l.add(given, label)
	}
}

var quotedCell = regexp.MustCompile(`^"([^"]|"")*"$`)

// unquote removes the quotes that a spreadsheet puts around a cell.
func unquote(cell string) string {
	if !strings.HasPrefix(cell, `"`) || !quotedCell.MatchString(cell) {
		return cell
	}
	return strings.ReplaceAll(cell[1:len(cell)-1], `""`, `"`)
}

// separatorOf returns the separator that most lines have outside quotes. Unless the file is named as CSV, any tab
// counts first, and commas or semicolons make a table only if most lines have them.
func separatorOf(text string, isCSV bool) (separator rune, isTable bool) {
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
	separator = ','
	if counts[';'] >= counts[','] {
		separator = ';'
	}
	if counts['\t'] > 0 && (!isCSV || counts['\t'] >= counts[separator]) {
		return '\t', true
	}
	return separator, isCSV && counts[separator] > 0 || 2*counts[separator] > total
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

// hasHeaderWithTabs tells a table with tabs from plain lines, whose labels can have any quotes.
func hasHeaderWithTabs(text string, isKey map[string]bool) bool {
	var rows [][]string
	for line := range dataLines(text) {
		cells := strings.Split(line, "\t")
		for i, cell := range cells {
			cells[i] = unquote(strings.TrimSpace(cell))
		}
		if rows = append(rows, cells); len(rows) > maxTitleRows {
			break
		}
	}
	header, _, _ := cutHeader(rows, isKey)
	return header != nil
}

// addTable takes the value from the first column and the label from the second, unless a header names the labels.
func (l *nameList) addTable(text string, separator rune, isKey map[string]bool) error {
	const rowsAtOnce = 1024
	r := csv.NewReader(strings.NewReader(text))
	r.Comma, r.Comment, r.FieldsPerRecord, r.TrimLeadingSpace = separator, '#', -1, separator != '\t'
	rows, err := readRows(r, rowsAtOnce)
	header, labelAt, rows := cutHeader(rows, isKey)
	for i, heading := range header {
		if i != labelAt && heading != "" {
			l.headings = append(l.headings, heading)
		}
	}
	if header == nil { // They come first, because of two clients with the same bucket, the later one counts.
		l.addLines(text)
	}
	for ; len(rows) > 0; rows, err = readRows(r, rowsAtOnce) {
		for _, row := range rows {
			l.addRow(row, header, labelAt)
		}
	}
	return err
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
