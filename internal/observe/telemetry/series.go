package telemetry

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// seriesTable is a collector of the counters whose first labels are domain and endpoint_id. Unlike a CounterVec, it
// stores these labels once for each endpoint, and removes an endpoint without visiting the series of the others.
type seriesTable struct {
	families  []*family                               // fixed once the table is registered
	endpoints sync.Map                                // from endpointName to *endpointSeries
	isShown   atomic.Pointer[func(endpointName) bool] // nil until keepOnly is called
}

// family is one metric of a seriesTable.
type family struct {
	table  *seriesTable
	desc   *prometheus.Desc
	labels []string // after domain and endpoint_id
}

// labelValues are the values of family.labels.
type labelValues [3]string

// endpointSeries has the series of one endpoint. There are about ten, so they need no index.
type endpointSeries struct {
	domain, id *dto.LabelPair
	created    *timestamppb.Timestamp

	mu   sync.Mutex
	list []*series // append-only
}

// series is one counter.
type series struct {
	atomic.Uint64
	family   *family
	endpoint *endpointSeries
	values   labelValues
}

// add adds a metric to a table that is not registered yet.
func (t *seriesTable) add(m Metric) *family {
	f := &family{table: t, desc: prometheus.NewDesc(m.Name, m.Help, m.Labels, nil), labels: m.Labels[2:]}
	t.families = append(t.families, f)
	return f
}

// endpoint returns the series of an endpoint, and adds the endpoint if it is new.
func (t *seriesTable) endpoint(domain, id string) *endpointSeries {
	e, ok := t.endpoints.Load(endpointName{domain, id})
	if !ok {
		e, _ = t.endpoints.LoadOrStore(endpointName{domain, id}, &endpointSeries{
			domain:  &dto.LabelPair{Name: new("domain"), Value: new(domain)},
			id:      &dto.LabelPair{Name: new("endpoint_id"), Value: new(id)},
			created: timestamppb.Now(),
		})
	}
	return e.(*endpointSeries)
}

// keepOnly deletes the series of all other endpoints. If they are created again, they stay hidden.
func (t *seriesTable) keepOnly(isWanted func(endpointName) bool) {
	t.isShown.Store(&isWanted)
	for name := range t.endpoints.Range {
		if !isWanted(name.(endpointName)) {
			t.endpoints.Delete(name)
		}
	}
}

// with returns the series with these label values, and creates it if it is new.
func (f *family) with(domain, id string, others ...string) *series {
	var values labelValues
	copy(values[:], others)
	e := f.table.endpoint(domain, id)
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, s := range e.list {
		if s.family == f && s.values == values {
			return s
		}
	}
	s := &series{family: f, endpoint: e, values: values}
	e.list = append(e.list, s)
	return s
}

// of returns the series that an endpoint has in f.
func (f *family) of(name endpointName) (all []*series) {
	e := f.table.endpoint(name.domain, name.id)
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, s := range e.list {
		if s.family == f {
			all = append(all, s)
		}
	}
	return all
}

// Describe implements prometheus.Collector.
func (t *seriesTable) Describe(out chan<- *prometheus.Desc) {
	for _, f := range t.families {
		out <- f.desc
	}
}

// Collect implements prometheus.Collector.
func (t *seriesTable) Collect(out chan<- prometheus.Metric) {
	isShown := t.isShown.Load()
	for name, value := range t.endpoints.Range {
		if isShown != nil && !(*isShown)(name.(endpointName)) {
			continue
		}
		e := value.(*endpointSeries)
		e.mu.Lock()
		list := e.list
		e.mu.Unlock()
		for _, s := range list {
			out <- s
		}
	}
}

// Desc implements prometheus.Metric.
func (s *series) Desc() *prometheus.Desc { return s.family.desc }

// Write implements prometheus.Metric.
func (s *series) Write(out *dto.Metric) error {
	names := s.family.labels
	labels := append(make([]*dto.LabelPair, 0, 2+len(names)), s.endpoint.domain, s.endpoint.id)
	for i := range names {
		labels = append(labels, &dto.LabelPair{Name: &names[i], Value: &s.values[i]})
	}
	slices.SortFunc(labels, func(a, b *dto.LabelPair) int { return strings.Compare(a.GetName(), b.GetName()) })
	out.Label = labels
	out.Counter = &dto.Counter{Value: new(float64(s.Load())), CreatedTimestamp: s.endpoint.created}
	return nil
}
