package ledger

import (
	"slices"
	"strings"
)

// GPUPricesMax is how many models one offer may list.
const GPUPricesMax = 32

// GPUPrice is what an hour of one card of a model costs.
type GPUPrice struct {
	Model string // some consecutive words of the card's name
	Price NUSD
}

// Fields implements Lister.
func (p *GPUPrice) Fields(f *Fields) {
	f.Text("model", &p.Model)
	Num(f, "price", &p.Price)
}

// GPUOffer has a host's prices by model. Other cards cost the offer's Prices.GPU, which no model
// may exceed. So whoever knows only that price never underestimates a lease.
type GPUOffer struct {
	Host   HostID
	Models []GPUPrice
}

func (o GPUOffer) rowID() uint32 { return uint32(o.Host) }

// Fields implements Lister.
func (o *GPUOffer) Fields(f *Fields) {
	Num(f, "host", &o.Host)
	List(f, "models", &o.Models)
}

// modelWords returns a name's words in lower case, each between spaces. It knows only ASCII,
// because Unicode's tables differ between versions. "Ti" and "Super" make another model, so they
// join the word before them.
func modelWords(name string) string {
	words := strings.FieldsFunc(name, func(r rune) bool {
		return (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
	})
	var out strings.Builder
	for _, word := range words {
		word = strings.ToLower(word)
		if word != "ti" && word != "super" || out.Len() == 0 {
			out.WriteByte(' ')
		}
		out.WriteString(word)
	}
	return out.String() + " "
}

// IsModel reports whether a card's name has a model's words.
func IsModel(card, model string) bool { return strings.Contains(modelWords(card), modelWords(model)) }

// CheckGPUPrices checks prices by model against the price of other cards.
func CheckGPUPrices(models []GPUPrice, others NUSD) error {
	var ck check
	ck.gpuPrices(models, others)
	res, _ := ck.result()
	return res.Err()
}

func (c *check) gpuPrices(models []GPUPrice, others NUSD) {
	c.within("number of gpu_prices", uint64(len(models)), 0, GPUPricesMax)
	var seen []string
	for _, p := range models[:min(len(models), GPUPricesMax)] {
		c.text("gpu_prices.model", p.Model, NameBytesMax)
		words := modelWords(p.Model)
		if words == " " || slices.Contains(seen, words) {
			c.failf("gpu_prices.model must have a letter or digit and be listed once, got %s", quote(p.Model))
		}
		seen = append(seen, words)
		if p.Price < 0 || p.Price > others {
			c.failf("gpu_prices: %s must cost 0 to prices.gpu, %d nUSD, got %d", quote(p.Model), others, p.Price)
		}
	}
}

func (l *Ledger) checkGPUOffer(ck *check, o GPUOffer) {
	ck.gpuPrices(o.Models, l.hosts.get(int(o.Host)).offer.GPU)
}

// setGPUPrices applies an offer's prices by model. Clients that don't know them repeat the GPU
// price when they change another, so the models stay unless that price changes.
func (l *Ledger) setGPUPrices(id HostID, before NUSD, c *SetOffer) {
	switch {
	case c.GPUPrices != nil && len(*c.GPUPrices) > 0:
		l.gpuOffers.put(GPUOffer{Host: id, Models: slices.Clone(*c.GPUPrices)})
	case c.GPUPrices != nil || c.Prices.GPU != before:
		l.gpuOffers.remove(uint32(id))
	}
}

// GPUPrices returns a host's prices by model. The list may not be changed.
func (l *Ledger) GPUPrices(id HostID) []GPUPrice {
	o, _ := l.gpuOffers.get(uint32(id))
	return o.Models
}

// CardPrice returns what a host asks for the card of this name. The longest model that matches
// counts, and of equally long ones the first.
func (l *Ledger) CardPrice(id HostID, card string) NUSD {
	h, _ := rowOf(&l.hosts, id)
	price, longest, name := h.offer.GPU, 0, modelWords(card)
	for _, p := range l.GPUPrices(id) {
		if words := modelWords(p.Model); len(words) > longest && strings.Contains(name, words) {
			price, longest = p.Price, len(words)
		}
	}
	return price
}

// offerFor returns a host's prices for a lease of these cards. A lease has one GPU price, so it
// pays their mean, rounded down. The job's max_price must allow the dearest.
func (l *Ledger) offerFor(id HostID, cards []string) (pays, dearest Prices) {
	pays = l.hosts.get(int(id)).offer
	dearest = pays
	if len(cards) == 0 {
		return pays, dearest
	}
	pays.GPU, dearest.GPU = 0, 0
	for _, card := range cards {
		price := l.CardPrice(id, card)
		pays.GPU, dearest.GPU = pays.GPU+price, max(dearest.GPU, price) // LeaseGPUsMax × PriceMax fits
	}
	pays.GPU /= NUSD(len(cards))
	return pays, dearest
}
