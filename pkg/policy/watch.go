package policy

import (
	"context"
	"slices"
	"time"
)

// checkInterval is how often Watch looks at the files.
const checkInterval = 500 * time.Millisecond

// Watch reloads when the files change, until ctx is done. It compares their names, sizes and times twice a second,
// which works on every file system and through every symbolic link. Files that are still being written are read when
// they have not changed between two looks, and after five seconds in any case. So often it also tries again to read a
// file that the system refused to read. A team's files are waited for apart from all others.
func (s *Source) Watch(ctx context.Context) {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			s.reloadIfDue()
		}
	}
}

func (s *Source) reloadIfDue() {
	s.loading.Lock()
	defer s.loading.Unlock()
	isDue := s.watched.isDue(look(s.format, s.paths))
	for _, t := range s.teams.known {
		isDue = t.isDue(t.look()) || isDue
	}
	if isDue && !s.watched.isChanging {
		s.reload()
	}
	for _, t := range s.teams.known {
		t.isChanging = false // A call of Reload reads all teams.
	}
}

// watched are files that are read together.
type watched struct {
	read  snapshot // what they looked like when they were read
	retry bool     // the system refused to read some of them, which can pass without a change

	last       snapshot // at the previous look
	waited     int      // looks since they have changed
	isChanging bool     // They differ from the previous look, so they may be incomplete.
}

// isDue takes a look at the files, and tells whether to read them.
func (w *watched) isDue(now snapshot) bool {
	const maxWaits = 10
	hasChanged := !now.equal(w.read)
	isSettled := hasChanged && now.equal(w.last)
	w.last, w.isChanging = now, false
	if !hasChanged && !w.retry {
		w.waited = 0
		return false
	}
	if w.waited++; isSettled || w.waited >= maxWaits {
		w.waited = 0
		return true
	}
	w.isChanging = hasChanged
	return false
}

// hasSystemError tells whether the system has refused to read a file.
func (f Faults) hasSystemError() bool {
	return slices.ContainsFunc(f, func(f Fault) bool { return f.Err != nil })
}
