package yamlfile

import (
	"bytes"
	"fmt"
	"io/fs"
	"runtime/debug"
)

// Footprint is an estimate of the memory that a file takes, in bytes. It depends only on the text, so that all replicas
// and ratelimit check accept the same files, and it is known before the file is parsed.
type Footprint struct {
	Text     int64
	Kept     int64 // for its overrides, in one version of a domain
	Policies int64 // beyond that for its policies
	Nodes    int64 // while its largest piece is parsed
}

// These are measured, and TestEstimate_IsCloseToTheHeap in pkg/policy holds them to that.
const (
	bytesPerValue  = 80
	bytesPerPolicy = 1400
	bytesPerNode   = 180
)

// estimate counts values and keys by their punctuation, which is close enough for every style of YAML and JSON.
func estimate(pieces [][]byte) (f Footprint) {
	for _, piece := range pieces {
		var values, keys, size int
		for line := range bytes.Lines(piece) {
			line = bytes.TrimSpace(line)
			if isPunctuation := len(bytes.Trim(line, "{}[],")) == 0; isPunctuation || line[0] == '#' {
				continue
			}
			size += len(line)
			keys += bytes.Count(line, []byte(": ")) + bytes.Count(line, []byte(`":`)) - bytes.Count(line, []byte(`": `))
			values += bytes.Count(line, []byte(","))
			switch last := line[len(line)-1]; {
			case last == ':':
				keys++
			case last != ',' && last != '{' && last != '[':
				values++
			}
		}
		f.Text += int64(len(piece))
		f.Kept += int64(size + values*bytesPerValue)
		f.Policies += int64(bytes.Count(piece, []byte("fail_mode"))) * bytesPerPolicy
		f.Nodes = max(f.Nodes, int64(keys+max(keys, values))*bytesPerNode)
	}
	return f
}

// kept is what the nodes that aliases add may take. Those of a list of values take the most, and of limits the least.
func (e extent) kept() int64 { return int64(e.bytes + e.nodes*bytesPerValue/4) }

// MemoryBudget adds up the files of one load.
type MemoryBudget struct {
	limit   int64
	isShare bool // The limit is one team's part of the memory.
	total   Footprint
	largest string // the name of the file that needs the most
	most    Footprint
}

// memoryLimit returns Go's soft memory limit, which the service sets to 90% of its container's. Below 64 MiB that says
// more about the garbage collector than about what fits.
func memoryLimit() int64 { return max(debug.SetMemoryLimit(-1), 64<<20) }

// NewMemoryBudget returns an empty budget within the memory limit of the process.
func NewMemoryBudget() *MemoryBudget { return &MemoryBudget{limit: memoryLimit()} }

// NewMemoryShare returns an empty budget for the files of one team.
func NewMemoryShare(limit int64) *MemoryBudget { return &MemoryBudget{limit: limit, isShare: true} }

// Spare returns how much memory the files leave.
func (b *MemoryBudget) Spare() int64 { return max(b.limit-b.total.peak(), 0) }

// Add counts a file.
func (b *MemoryBudget) Add(name string, f Footprint) {
	b.total.Text += f.Text
	b.total.Kept += f.Kept
	b.total.Policies += f.Policies
	b.total.Nodes = max(b.total.Nodes, f.Nodes)
	if f.peak() > b.most.peak() {
		b.largest, b.most = name, f
	}
}

// peak is the memory during a reload in which all files change, when the active version is there too. The rest of the
// process and the garbage collector need a fifth more.
func (f Footprint) peak() int64 { return (f.Text + 2*f.Kept + f.Policies + f.Nodes) * 6 / 5 }

// Check reports the largest file if the files do not fit together.
func (b *MemoryBudget) Check() []Fault {
	if b.total.peak() <= b.limit {
		return nil
	}
	remedy := "raise the limit, remove expired overrides, or give one override a list of values"
	if b.most.Nodes > b.most.Kept {
		remedy = "raise the limit, or split this file. Only overrides in valid JSON, or with a dash before each, " +
			"are read in pieces"
	}
	files, limit := "policy files", "the memory limit"
	if b.isShare {
		files, limit = "files of its team", "each team's share of the memory limit"
	}
	return []Fault{{File: b.largest, Text: fmt.Sprintf("this and the other %s need about %d MiB to reload, "+
		"but %s (GOMEMLIMIT, or 90%% of the container's) is %d MiB: %s",
		files, b.total.peak()>>20+1, limit, b.limit>>20, remedy)}}
}

// CheckTotalSize reports files that are too large together even to be read beside the active version. Each name
// has an info, which is nil if the file is missing.
func CheckTotalSize(names []string, infos []fs.FileInfo) []Fault {
	var total, most int64
	largest := ""
	for i, info := range infos {
		if info == nil {
			continue
		}
		size := min(info.Size(), MaxExportSize+1)
		if total += size; size > most {
			largest, most = names[i], size
		}
	}
	if limit := memoryLimit(); total > limit/2 {
		return []Fault{{File: largest, Text: fmt.Sprintf("this and the other policy files have %d MiB, more than half of "+
			"the memory limit (GOMEMLIMIT, or 90%% of the container's) of %d MiB: raise the limit, or make them smaller",
			total>>20, limit>>20)}}
	}
	return nil
}
