package preview

import (
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const account = "- {endpoint_id: account, match: {path: /api/login}, per: {account: {header: x-account}}, " + hourly + ", fail_mode: fail_closed}\n"

func TestAgainst_TellsTheOrderOfAnEditAndOfItsRevert(t *testing.T) {
	inShadow := strings.Replace(account, "fail_mode", "shadow: true, fail_mode", 1)
	for name, c := range map[string]struct {
		old, next string
		// Each has the order with --send all, and with --send matching.
		edit, revert [2]Order
	}{
		"a limit":       {shop, edit("100", "200"), both(ServiceAlone), both(ServiceAlone)},
		"a denylist":    {shop, shop + "overrides: [{when: {tenant: evil}, always: deny}]", both(ServiceAlone), both(ServiceAlone)},
		"a fail mode":   {shop, edit("fail_closed", "fail_open"), both(ProxiesFirst), both(ProxiesFirst)},
		"a policy":      {shop, shop + account, both(ProxiesFirst), both(ServiceFirst)},
		"a trial":       {shop, shop + inShadow, both(ProxiesFirst), both(ServiceFirst)},
		"another trial": {shop + inShadow, shop + strings.Replace(inShadow, "x-account", "x-org", 1), both(ProxiesFirst), both(ProxiesFirst)},
		"another key":   {shop, edit("x-tenant", "x-org"), both(Split), both(Split)},
		"another path":  {shop, edit("/api", "/v2"), [2]Order{ProxiesFirst, Split}, [2]Order{ProxiesFirst, Split}},
		"a wider path":  {edit("/api", "/api/a"), shop, both(ProxiesFirst), both(ServiceFirst)},
		"the first one": {"domain: shop\npolicies: []", shop, both(ProxiesFirst), both(ServiceFirst)},
	} {
		t.Run(name, func(t *testing.T) {
			wantOrder(t, c.old, c.next, c.edit)
			wantOrder(t, c.next, c.old, c.revert)
		})
	}
}

func TestAgainst_LetsNoProxyUseADomainThatTheServiceLacks(t *testing.T) {
	store := edit("shop", "store")
	for _, c := range []struct {
		old, next string
		want      []DomainOrder
	}{
		{shop, store, []DomainOrder{{"shop", Split, Split}, {"store", Split, Split}}},
		{shop, shop + "---\n" + store, []DomainOrder{{"store", ServiceFirst, ServiceFirst}}},
		{shop + "---\n" + store, store, []DomainOrder{{"shop", ProxiesFirst, ProxiesFirst}}},
	} {
		if r := against(t, c.next, generate.SendAll, write(t, c.old)); !slices.Equal(r.Orders, c.want) {
			t.Errorf("want %v:\n%v", c.want, r)
		}
	}
}

func both(o Order) [2]Order { return [2]Order{o, o} }

func wantOrder(t *testing.T, old, next string, want [2]Order) {
	t.Helper()
	for i, send := range []generate.Send{generate.SendAll, generate.SendMatching} {
		r := against(t, next, send, write(t, old))
		if len(r.Orders) != 1 || r.Orders[0] != (DomainOrder{"shop", want[i], want[1]}) ||
			!strings.Contains(r.String(), "order for domain shop: "+want[i].String()) {
			t.Errorf("with --send %s, want %q:\n%v", send, want[i], r)
		}
	}
}

func TestAgainst_HasNoOrderWithoutAChangeOrWithoutGeneratedFilters(t *testing.T) {
	for old, next := range map[string]string{shop: "# A comment.\n" + shop, peer: strings.Replace(peer, "100", "5", 1)} {
		if r := against(t, next, generate.SendAll, write(t, old)); len(r.Orders) > 0 {
			t.Error(r)
		}
	}
}

// A warning would fail pipelines that pass today.
func TestAgainst_OnlyNotesThatARemovalNeedsTheServiceFirst(t *testing.T) {
	next, err := policy.Load(policy.Own, write(t, shop))
	if err != nil {
		t.Fatal(err)
	}
	r := Against(policy.Own, []string{write(t, shop+account)}, next, nil, Proxies{Send: generate.SendAll, AreRegenerated: true})
	check(t, r, "the old account needs the old filters: a new proxy does not send header x-account note: --regenerated does not fit")
}

// In either order, there would be a time in which the proxies call a domain that lacks the policy.
func TestAgainst_SplitsAnEditThatMovesAPolicyToAnotherDomain(t *testing.T) {
	const login = "---\ndomain: login\npolicies:\n"
	other := strings.NewReplacer("account", "other", "/api/login", "/other").Replace(account)
	want := []DomainOrder{{"login", Split, Split}, {"shop", Split, Split}}
	for name, c := range map[string]struct{ old, next string }{
		"to a new domain":       {shop + account, shop + login + account},
		"from a removed domain": {shop + login + account, shop + account},
		"both domains stay":     {shop + account + login + other, shop + login + other + account},
	} {
		if r := against(t, c.next, generate.SendAll, write(t, c.old)); !slices.Equal(r.Orders, want) {
			t.Errorf("%s: want %v:\n%v", name, want, r)
		}
	}
	inBoth := shop + account + login + account
	for old, next := range map[string]string{shop + account: inBoth, inBoth: shop + login + account} {
		if r := against(t, next, generate.SendAll, write(t, old)); len(r.Orders) != 1 || r.Orders[0].Order != ServiceFirst {
			t.Errorf("for one half of the edit, want the service first:\n%v", r)
		}
	}
}
