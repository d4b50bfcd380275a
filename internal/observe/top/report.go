package top

import (
	"cmp"
	"slices"
	"time"
)

// Report is the JSON of /top on the admin port.
type Report struct {
	// Replica is a random ID of the process, so that a replica with two addresses is counted once.
	Replica string    `json:"replica,omitempty"`
	Since   time.Time `json:"since"`
	// Incomplete tells that too many policies were active. The quieter ones are missing, or all their numbers too low.
	Incomplete bool   `json:"incomplete"`
	Lists      []List `json:"lists"`
}

// List has the largest buckets of one policy and Kind, in descending order.
type List struct {
	Name
	// Total includes the buckets that are not listed. None of those has more than OthersAtMost.
	Total        int64    `json:"total"`
	OthersAtMost int64    `json:"others_at_most"`
	Buckets      []Bucket `json:"buckets"`
}

// Bucket is one row of a List. The true number is between Count and AtMost.
type Bucket struct {
	Hash   string `json:"bucket"`
	Count  int64  `json:"count"`
	AtMost int64  `json:"at_most"`
	// Descriptor is set only by `ratelimit top --names`.
	Descriptor string `json:"descriptor,omitempty"`
}

// Reliable returns the buckets whose numbers are known within a factor of two. The others may be in the list only
// because they were seen last.
func (l List) Reliable() []Bucket {
	return slices.DeleteFunc(slices.Clone(l.Buckets), func(b Bucket) bool { return 2*b.Count < b.AtMost })
}

// Largest is the most that any one bucket can have.
func (l List) Largest() int64 {
	largest := l.OthersAtMost
	for _, b := range l.Buckets {
		largest = max(largest, b.AtMost)
	}
	return largest
}

// Merge adds up reports, and keeps at most n buckets in each list. The lists are sorted by name.
func Merge(reports []Report, n int) Report {
	merged, parts := Report{Lists: []List{}}, map[Name][]List{}
	for i, r := range reports {
		if i == 0 || r.Since.Before(merged.Since) {
			merged.Since = r.Since
		}
		merged.Incomplete = merged.Incomplete || r.Incomplete
		for _, l := range r.Lists {
			parts[l.Name] = append(parts[l.Name], l)
		}
	}
	for _, lists := range parts {
		merged.Lists = append(merged.Lists, mergeLists(lists, n))
	}
	slices.SortFunc(merged.Lists, func(a, b List) int {
		return cmp.Or(cmp.Compare(a.Domain, b.Domain), cmp.Compare(a.EndpointID, b.EndpointID), cmp.Compare(a.Kind, b.Kind))
	})
	return merged
}

func mergeLists(lists []List, n int) List {
	sum, index := List{Name: lists[0].Name}, map[string]int{}
	for _, l := range lists {
		sum.Total += l.Total
		sum.OthersAtMost += l.OthersAtMost
	}
	var all []Bucket
	for _, l := range lists {
		for _, b := range l.Buckets {
			i, known := index[b.Hash]
			if !known {
				// Start with the bound of a bucket that no list has. Each list that has it replaces its own part.
				i, index[b.Hash] = len(all), len(all)
				all = append(all, Bucket{Hash: b.Hash, AtMost: sum.OthersAtMost})
			}
			all[i].Count += b.Count
			all[i].AtMost += b.AtMost - l.OthersAtMost
		}
	}
	slices.SortFunc(all, func(a, b Bucket) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Hash, b.Hash))
	})
	n = min(n, len(all))
	for _, b := range all[n:] {
		sum.OthersAtMost = max(sum.OthersAtMost, b.AtMost)
	}
	sum.Buckets = slices.Clone(all[:n])
	return sum
}
