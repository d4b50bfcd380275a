package drill

import "encoding/json"

// This file has the fields of reports of commit 9bc9875 (1 December 2026) that have another name today, or that only
// programs use. They can go when the schema changes.

// MarshalJSON adds the old names of two fields.
func (s Stream) MarshalJSON() ([]byte, error) {
	type today Stream
	return json.Marshal(struct {
		today
		Ration    *Limit `json:"ration,omitempty"`
		Bystander bool   `json:"bystander,omitempty"`
	}{today(s), s.Limit, s.OtherMaster})
}

// Connections is how many connections a node accepted after the fault.
type Connections struct {
	Node     string `json:"node"`
	Accepted int    `json:"accepted_since_fault"`
	// Peak is the most between two looks at the node.
	Peak int `json:"peak_between_looks"`
}

func (r *recording) connections(fault Time) []Connections {
	var list []Connections
	var last []int // of each node, how many it had accepted at the look before
	for _, look := range r.nodes {
		for i, n := range look {
			if i == len(list) {
				list, last = append(list, Connections{Node: n.Name}), append(last, n.Accepted)
			}
			if n.Error != "" {
				continue
			}
			more := n.Accepted - last[i]
			if more < 0 { // it was restarted
				more = n.Accepted
			}
			if n.At >= fault {
				list[i].Accepted, list[i].Peak = list[i].Accepted+more, max(list[i].Peak, more)
			}
			last[i] = n.Accepted
		}
	}
	return list
}
