/* One slot of a pool, which goes from host to host while servers, hosts and the network fail. A host never runs in it
 * once it is given to another.
 *
 * There are three servers, s1 to s3, and two hosts, A and B. Each option of the loop below is one step that can't be
 * interrupted; any order of them may happen.
 *
 * Time is ticks that are left, and a tick may come between any two steps: so every process may be slow without bound.
 * The log is a fixed sequence, suspend epoch 1, activate 2, suspend 2, ..., for a suspension or an activation out of turn
 * changes nothing. `committed` is its length, and a server has applied a part of it. Whoever commits next is the leader.
 * The network loses by never delivering. It delays where DELAY is set; else a heartbeat and its acknowledgement are one
 * step, at the moment when the server has it. That is the worse case: the host's term only begins earlier and ends later.
 *
 * Of the names after #ifdef, DELAY and GOODBYES add what may happen, REACH and TRACE serve the checks, and the others are
 * faults to put in.
 */
#ifndef TERM
#define TERM 1          /* that a host asks for, from when it sends its heartbeat */
#endif
#ifndef LONG
#define LONG TERM       /* or this one, as before hostd is restarted; without DELAY */
#endif
#ifndef MARGIN
#define MARGIN 0        /* that is waited beyond a term */
#endif
#ifndef FREEZE
#define FREEZE 0        /* within which a host has its task stand still once its term is over, by the host's clock */
#endif
#ifndef DRIFT
#define DRIFT 0         /* ticks that a host's clock may lose on the servers' within the longest term + margin */
#endif
#ifndef FAILOVERS
#define FAILOVERS 1     /* or returns to the same holder */
#endif
#ifndef RESTARTS
#define RESTARTS 1      /* of servers, all together */
#endif
#ifndef HOST_RESTARTS
#define HOST_RESTARTS 0 /* of hostd; the task goes on */
#endif

#define LAST         (2*FAILOVERS)      /* entries of the log */
#define EPOCH(n)     (1+(n)/2)          /* after n entries */
#define SUSPENDED(n) ((n)%2)
#define UNKNOWN      255

/* Of host h, and of it and server s at [AT(h,s)]. */
#define AT(h,s) ((h)*3+(s))
byte epoch[2];          /* that it claims; 0: none */
byte acked[6];          /* for how long the server's acknowledgements let it run, FREEZE included */
byte kept[2];           /* what is left of a term under an earlier epoch, or of an earlier process */
byte gaveUp[2];         /* the last epoch that it gave up for good: on its disk, */
byte saidSo[2];         /* and as the leader knows it */
byte lost[2];           /* ticks that its clock lost lately */
byte steady[2];         /* ticks since then */
bool runs[2];           /* its task, where FREEZE matters */
byte message[6];        /* under way between the two */
byte sent[6];           /* what is left of the term for which it asks */
#define HEARTBEAT 1
#define CHECKED   2     /* heard, and not answered yet: see CHECK_THEN_ACK */
#define ACK       3

/* Of server s. */
byte applied[3];
bool reads[3];          /* it has started and not yet applied all that was committed by then */
byte upTo[3];           /* what it has to apply first; UNKNOWN: it has to ask */
byte granted[3];        /* for how long somebody may be within a term by its word, MARGIN included */

/* Of the leader. */
byte committed;
byte holders;           /* bit e: epoch e is B's */
byte answer[3];         /* what each server said of `granted`, and running on */
byte asked;             /* ticks since the question */

byte restarts;
byte hostRestarts;

#define HOLDER(e)    (((holders)>>(e))&1)
#define HOLDS(h)     (HOLDER(EPOCH(committed))==(h))
#define FRESH(h,n)   ((acked[AT(h,0)]>(n)) + (acked[AT(h,1)]>(n)) + (acked[AT(h,2)]>(n)) >= 2)
#define WITHIN(h,n)  (kept[h]>(n) || FRESH(h,n))
#define IN_TERM(h)   WITHIN(h,FREEZE)

#if FREEZE
#define ACTIVE(h) runs[h]
#else
#define ACTIVE(h) IN_TERM(h)
#endif
#ifdef REACH            /* to see that the model gets anywhere: this must fail */
#define DONE(h) (HOLDS(h) && epoch[h]==EPOCH(LAST) && ACTIVE(h))
#define SAFE assert(!(committed==LAST && holders && restarts==RESTARTS && hostRestarts==HOST_RESTARTS && (DONE(0) || DONE(1))))
#else
#define SAFE assert((!ACTIVE(0) || HOLDS(0)) && (!ACTIVE(1) || HOLDS(1)))
#endif

/* The servers are alike: of states that differ only in their order one is enough. A trace names them as they are. */
#ifdef TRACE
#define SORT skip
#else
c_code {
#define SWAP(v,a,b) { unsigned char x_ = now.v[a]; now.v[a] = now.v[b]; now.v[b] = x_; }
static int later(int a, int b) {
#define CMP(v,i,j) if (now.v[i] != now.v[j]) return now.v[i] > now.v[j];
	CMP(applied,a,b) CMP(granted,a,b) CMP(answer,a,b) CMP(reads,a,b) CMP(upTo,a,b) CMP(acked,a,b) CMP(acked,3+a,3+b)
	CMP(message,a,b) CMP(sent,a,b) CMP(message,3+a,3+b) CMP(sent,3+a,3+b)
	return 0;
}
static void order(int a, int b) {
	if (!later(a, b)) return;
	SWAP(applied,a,b) SWAP(granted,a,b) SWAP(answer,a,b) SWAP(reads,a,b) SWAP(upTo,a,b) SWAP(acked,a,b) SWAP(acked,3+a,3+b)
	SWAP(message,a,b) SWAP(sent,a,b) SWAP(message,3+a,3+b) SWAP(sent,3+a,3+b)
}
}
#define SORT c_code { order(0,1); order(1,2); order(0,1); }
#endif

#define STEP(guard, say, effect) :: d_step { guard -> say; effect; SAFE; SORT }
#define SERVERS(OPTION)          OPTION(0) OPTION(1) OPTION(2)
#define PAIRS(OPTION,h)          OPTION(h,0) OPTION(h,1) OPTION(h,2)
#define NAME(h)                  ('A'+(h))
#define MIN(a,b)                 ((a)<(b) -> (a) : (b))
#define MAX(a,b)                 ((a)>(b) -> (a) : (b))

/* ---- time ---- */

#define DOWN(n) if :: n>0 -> n-- :: else fi
inline hostTick(h) {
	for (i : 0 .. 2) { DOWN(acked[AT(h,i)]); DOWN(sent[AT(h,i)]) }
	DOWN(kept[h]);
	if
	:: steady[h]<LONG+MARGIN -> steady[h]++
	:: else -> lost[h]=0
	fi
}
inline serverTick() {
	for (i : 0 .. 2) {
		DOWN(granted[i]);
		if :: answer[i]!=UNKNOWN -> DOWN(answer[i]) :: else fi
	}
#ifdef COUNT_FROM_QUESTION
	if :: asked<LONG+MARGIN -> asked++ :: else fi;
#endif
	skip
}
#ifdef FREEZE_UNBOUNDED
#define IN_TIME(h) true
#else
#define IN_TIME(h) (!runs[h] || WITHIN(h,1))
#endif

/* ---- hosts ---- */

/* What is acknowledged counts for the epoch that was claimed, in the process that claimed it. The term itself goes on. */
#define MEDIAN(a,b,c) MAX(MIN(a,b), MIN(MAX(a,b), c))
#define KEEP(h) kept[h]=MAX(kept[h], MEDIAN(acked[AT(h,0)], acked[AT(h,1)], acked[AT(h,2)]))
#define NO_ACKS(h) acked[AT(h,0)]=0; acked[AT(h,1)]=0; acked[AT(h,2)]=0
#define NO_MESSAGES(h) message[AT(h,0)]=0; message[AT(h,1)]=0; message[AT(h,2)]=0; sent[AT(h,0)]=0; sent[AT(h,1)]=0; sent[AT(h,2)]=0

/* A host hears from any server that it has an epoch, early or late. That starts no term: only acknowledgements do. */
#ifdef ACTIVATION_STARTS
#define BEGIN(h) kept[h]=TERM+FREEZE
#else
#define BEGIN(h) skip
#endif
#ifdef ANY_HOST
#define IS_FOR(h,s) true
#else
#define IS_FOR(h,s) (HOLDER(EPOCH(applied[s]))==h)
#endif
#define LEARN(h,s) STEP(EPOCH(applied[s])>epoch[h] && EPOCH(applied[s])>gaveUp[h] && IS_FOR(h,s), \
	printf("%c hears of s%d that it holds epoch %d\n", NAME(h), s+1, EPOCH(applied[s])), \
	KEEP(h); NO_ACKS(h); NO_MESSAGES(h); epoch[h]=EPOCH(applied[s]); BEGIN(h))

#define RENEWS(h,s) (!reads[s] && EPOCH(applied[s])==epoch[h] && !SUSPENDED(applied[s]) && IS_FOR(h,s))
#ifdef LAST_COUNTS
#define GRANT(s,term) granted[s]=term+MARGIN
#else
#define GRANT(s,term) granted[s]=MAX(granted[s], term+MARGIN)
#endif
#ifdef DELAY
#define SEND(h,s) STEP(epoch[h]>0 && !(message[AT(h,s)]==HEARTBEAT && sent[AT(h,s)]==TERM+FREEZE), \
	printf("%c sends s%d a heartbeat\n", NAME(h), s+1), message[AT(h,s)]=HEARTBEAT; sent[AT(h,s)]=TERM+FREEZE)
#ifdef CHECK_THEN_ACK
#define HEAR(h,s) STEP(message[AT(h,s)]==HEARTBEAT && RENEWS(h,s), printf("s%d finds %c's epoch good\n", s+1, NAME(h)), message[AT(h,s)]=CHECKED) \
	STEP(message[AT(h,s)]==CHECKED, printf("s%d acknowledges it\n", s+1), GRANT(s,TERM); message[AT(h,s)]=ACK)
#else
#define HEAR(h,s) STEP(message[AT(h,s)]==HEARTBEAT && RENEWS(h,s), printf("s%d acknowledges %c's heartbeat\n", s+1, NAME(h)), \
	GRANT(s,TERM); message[AT(h,s)]=ACK)
#endif
#ifdef COUNT_FROM_RECEIPT
#define LEFT(h,s) (TERM+FREEZE)
#else
#define LEFT(h,s) sent[AT(h,s)]
#endif
#define BEAT(h,s) SEND(h,s) HEAR(h,s) STEP(message[AT(h,s)]==ACK, \
	printf("%c has s%d's acknowledgement, of whose term %d ticks are left\n", NAME(h), s+1, LEFT(h,s)-FREEZE), \
	acked[AT(h,s)]=MAX(acked[AT(h,s)], LEFT(h,s)); message[AT(h,s)]=0; sent[AT(h,s)]=0)
#else
#define ASK(h,s,term) STEP(epoch[h]>0 && RENEWS(h,s) && (acked[AT(h,s)]<term+FREEZE || granted[s]!=term+MARGIN), \
	printf("s%d grants %c %d ticks\n", s+1, NAME(h), term), acked[AT(h,s)]=MAX(acked[AT(h,s)], term+FREEZE); GRANT(s,term))
#if LONG > TERM
#define BEAT(h,s) ASK(h,s,TERM) ASK(h,s,LONG)
#else
#define BEAT(h,s) ASK(h,s,TERM)
#endif
#endif

#ifdef OLD_ACKS_COUNT       /* the new process takes them for answers to its own first heartbeat */
#define REBORN(h) sent[AT(h,0)]=TERM+FREEZE; sent[AT(h,1)]=TERM+FREEZE; sent[AT(h,2)]=TERM+FREEZE
#else
#define REBORN(h) NO_MESSAGES(h)
#endif
#ifdef GOODBYE_IN_MEMORY
#define DISK(h) gaveUp[h]=0
#else
#define DISK(h) skip
#endif
#define HOST(h) PAIRS(BEAT,h) PAIRS(LEARN,h) \
	STEP(hostRestarts<HOST_RESTARTS, printf("%c restarts\n", NAME(h)), hostRestarts++; DISK(h); KEEP(h); NO_ACKS(h); REBORN(h)) \
	GOODBYE(h) TASK(h)
#ifdef GOODBYES
#define GOODBYE(h) STEP(epoch[h]>0, printf("%c gives epoch %d up\n", NAME(h), epoch[h]), \
	gaveUp[h]=epoch[h]; saidSo[h]=epoch[h]; epoch[h]=0; runs[h]=0; kept[h]=0; NO_ACKS(h); NO_MESSAGES(h))
#else
#define GOODBYE(h)
#endif
#if FREEZE
#define TASK(h) STEP(IN_TERM(h) && !runs[h], printf("%c thaws its task\n", NAME(h)), runs[h]=1) \
	STEP(!IN_TERM(h) && runs[h], printf("%c freezes its task\n", NAME(h)), runs[h]=0)
#else
#define TASK(h)
#endif

/* ---- servers ---- */

#ifdef EPOCH_FORGETS        /* what was granted under the one before */
#define APPLY(s) if :: !SUSPENDED(applied[s]) -> granted[s]=0 :: else fi
#else
#define APPLY(s) skip
#endif
#ifdef SUSPENSION_IN_MEMORY
#define RELOAD(s)  if :: SUSPENDED(applied[s]) -> applied[s]-- :: else fi
#define DURABLE    (committed-SUSPENDED(committed))
#else
#define RELOAD(s)  skip
#define DURABLE    committed
#endif
#ifdef NO_READ_UP
#define READS 0
#else
#define READS 1
#endif
#ifdef RESTART_FORGETS
#define BORN 0
#else
#define BORN (LONG+MARGIN)
#endif
/* One that installs a snapshot applies several entries and does nothing between them. */
#define SERVER(s) \
	STEP(applied[s]<committed, printf("s%d applies entry %d\n", s+1, applied[s]+1), applied[s]++; APPLY(s)) \
	STEP(restarts<RESTARTS, printf("s%d restarts\n", s+1), restarts++; reads[s]=READS; upTo[s]=UNKNOWN; granted[s]=BORN; RELOAD(s)) \
	STEP(restarts<RESTARTS && applied[s]>0, printf("s%d restarts from an old snapshot\n", s+1), \
		restarts++; reads[s]=READS; upTo[s]=UNKNOWN; granted[s]=BORN; applied[s]=0) \
	STEP(reads[s] && upTo[s]==UNKNOWN, printf("s%d learns that %d entries are committed\n", s+1, committed), upTo[s]=DURABLE) \
	STEP(reads[s] && upTo[s]!=UNKNOWN && applied[s]>=upTo[s], printf("s%d has read up\n", s+1), reads[s]=0; upTo[s]=0)

/* ---- leader ---- */

#define UNASK answer[0]=UNKNOWN; answer[1]=UNKNOWN; answer[2]=UNKNOWN
#ifdef ANSWER_UNAPPLIED
#define MAY_ANSWER(s) true
#else
#define MAY_ANSWER(s) (applied[s]==committed)
#endif
#ifdef COUNT_FROM_QUESTION
#define SAYS(s) (granted[s]>asked -> granted[s]-asked : 0)
#else
#define SAYS(s) granted[s]
#endif
#define ANSWER(s) STEP(SUSPENDED(committed) && MAY_ANSWER(s) && answer[s]==UNKNOWN, \
	printf("s%d answers the leader: %d more ticks\n", s+1, granted[s]), answer[s]=SAYS(s))
#ifdef ONE_IS_ENOUGH
#define ENOUGH 1
#else
#define ENOUGH 2
#endif
#define GONE(h) ((answer[0]==0)+(answer[1]==0)+(answer[2]==0) >= ENOUGH || saidSo[h]>=EPOCH(committed))
#define ACTIVATE(h) \
	STEP(SUSPENDED(committed) && (HOLDS(h) || GONE(1-h)), printf("the leader activates epoch %d for %c\n", EPOCH(committed)+1, NAME(h)), \
		committed++; holders=holders|(h<<EPOCH(committed)); UNASK)

active proctype System() {
	byte i;
	d_step { epoch[0]=1; UNASK }
	do
	STEP(IN_TIME(0) && IN_TIME(1), printf("--- tick\n"), hostTick(0); hostTick(1); serverTick(); i=0)
#if DRIFT
	STEP(lost[0]<DRIFT && IN_TIME(0) && IN_TIME(1), printf("--- tick, and A's clock loses it\n"), \
		lost[0]++; steady[0]=0; hostTick(1); serverTick(); i=0)
#if FAILOVERS > 1
	STEP(lost[1]<DRIFT && IN_TIME(0) && IN_TIME(1), printf("--- tick, and B's clock loses it\n"), \
		lost[1]++; steady[1]=0; hostTick(0); serverTick(); i=0)
#endif
#endif
	HOST(0) ACTIVATE(1)
#if FAILOVERS > 1   /* else nothing that B does concerns A */
	HOST(1) ACTIVATE(0)
#endif
	SERVERS(SERVER) SERVERS(ANSWER)
	STEP(committed<LAST && !SUSPENDED(committed), printf("the leader suspends epoch %d\n", EPOCH(committed)), committed++; UNASK; asked=0)
	STEP(answer[0]!=UNKNOWN || answer[1]!=UNKNOWN || answer[2]!=UNKNOWN, printf("another server leads: it has no answers yet\n"), UNASK)
	od
}
