package policy

import (
	"bytes"
	"fmt"
	"runtime/debug"
)

// footprint is an estimate of the memory that a file takes, in bytes. It depends only on the text, so that all replicas
// and ratelimit check accept the same files, and it is known before the file is parsed.
type footprint struct {
	text     int64
	kept     int64 // for its overrides, in one version of a domain
	policies int64 // beyond that for its policies
	nodes    int64 // while its largest piece is parsed
}

// These are measured, and TestEstimate_IsCloseToTheHeap holds them to that.
const (
	bytesPerValue  = 80
	bytesPerPolicy = 1400
	bytesPerNode   = 180
)

// estimate counts values and keys by their punctuation, which is close enough for every style of YAML and JSON.
func estimate(pieces [][]byte) (f footprint) {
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
		f.text += int64(len(piece))
		f.kept += int64(size + values*bytesPerValue)
		f.policies += int64(bytes.Count(piece, []byte("fail_mode"))) * bytesPerPolicy
		f.nodes = max(f.nodes, int64(keys+max(keys, values))*bytesPerNode)
	}
	return f
}

// kept is what the nodes that aliases add may take. Those of a list of values take the most, and of limits the least.
func (e extent) kept() int64 { return int64(e.bytes + e.nodes*bytesPerValue/4) }

// memoryBudget adds up the files of one load.
type memoryBudget struct {
	limit   int64
	total   footprint
	largest string // the name of the file that needs the most
	most    footprint
}

// memoryLimit returns Go's soft memory limit, which the service sets to 90% of its container's. Below 64 MiB that says
// more about the garbage collector than about what fits.
func memoryLimit() int64 { return max(debug.SetMemoryLimit(-1), 64<<20) }

func newMemoryBudget() *memoryBudget { return &memoryBudget{limit: memoryLimit()} }

func (b *memoryBudget) add(name string, f footprint) {
	b.total.text += f.text
	b.total.kept += f.kept
	b.total.policies += f.policies
	b.total.nodes = max(b.total.nodes, f.nodes)
	if f.peak() > b.most.peak() {
		b.largest, b.most = name, f
	}
}

// peak is the memory during a reload in which all files change, when the active version is there too. The rest of the
// process and the garbage collector need a fifth more.
func (f footprint) peak() int64 { return (f.text + 2*f.kept + f.policies + f.nodes) * 6 / 5 }

func (b *memoryBudget) check() Faults {
	if b.total.peak() <= b.limit {
		return nil
	}
	remedy := "raise the limit, remove expired overrides, or give one override a list of values"
	if b.most.nodes > b.most.kept {
		remedy = "raise the limit, or split this file. Only overrides in valid JSON, or with a dash before each, " +
			"are read in pieces"
	}
	return Faults{{File: b.largest, Text: fmt.Sprintf("this and the other policy files need about %d MiB to reload, "+
		"but the memory limit (GOMEMLIMIT, or 90%% of the container's) is %d MiB: %s",
		b.total.peak()>>20+1, b.limit>>20, remedy)}}
}

// checkTotalSize reports files that are too large together even to be read beside the active version.
func checkTotalSize(s snapshot) Faults {
	var total, most int64
	largest := ""
	for i, info := range s.infos {
		if info == nil {
			continue
		}
		size := min(info.Size(), maxExportSize+1)
		if total += size; size > most {
			largest, most = s.names[i], size
		}
	}
	if limit := memoryLimit(); total > limit/2 {
		return Faults{{File: largest, Text: fmt.Sprintf("this and the other policy files have %d MiB, more than half of "+
			"the memory limit (GOMEMLIMIT, or 90%% of the container's) of %d MiB: raise the limit, or make them smaller",
			total>>20, limit>>20)}}
	}
	return nil
}
