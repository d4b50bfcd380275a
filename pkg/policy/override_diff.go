package policy

// DiffOverrides compares the overrides of d with those of an older version. An override has changed if it is for the
// same requests, with other numbers or another expiry. Either domain can be nil.
//
// It is exported for the packages of this module, and a program that embeds the service does not need it.
func (d *Domain) DiffOverrides(old *Domain) (added, changed, removed []*Override) {
	before, after := old.linkedOverrides(), d.linkedOverrides()
	before, after, _ = withoutCommon(before, after, (*linkedOverride).appendMeaning)
	before, after, common := withoutCommon(before, after, (*linkedOverride).appendSelector)
	return exportAll(after), exportAll(common), exportAll(before)
}

func (d *Domain) linkedOverrides() []linkedOverride {
	if d == nil {
		return nil
	}
	return d.overrides.all
}

// withoutCommon pairs overrides that have the same encoding. It returns the rest of each list, and those of b that
// were paired.
func withoutCommon(
	a, b []linkedOverride, encode func(*linkedOverride, []byte) []byte,
) (restOfA, restOfB, common []linkedOverride) {
	unpaired := make(map[string]int, len(a))
	for i := range a {
		unpaired[string(encode(&a[i], nil))]++
	}
	for _, o := range b {
		if key := string(encode(&o, nil)); unpaired[key] > 0 {
			unpaired[key]--
			common = append(common, o)
		} else {
			restOfB = append(restOfB, o)
		}
	}
	for _, o := range a {
		if key := string(encode(&o, nil)); unpaired[key] > 0 {
			unpaired[key]--
			restOfA = append(restOfA, o)
		}
	}
	return restOfA, restOfB, common
}

func exportAll(linked []linkedOverride) (all []*Override) {
	for i := range linked {
		all = append(all, linked[i].export())
	}
	return all
}
