/* The list of servers changes twice, one server at a time, while a slot goes from host A to another. A never runs in it
 * once it is given away.
 *
 * A server names the list that it knows when it acknowledges a heartbeat, and A runs while a majority of one list does.
 * A majority of today's list need not have a server in common with one of two lists ago: so the leader waits until the
 * list has been the same for a while.
 *
 * As in slot.pml each option is one step, time is ticks that are left, and the names after #ifdef are faults to put in.
 * There are up to five servers. Whether a server has a list and whether it has applied the suspension are independent
 * here, which is worse than one log.
 */
#ifndef TERM
#define TERM 1
#endif
#ifndef STALE
#define STALE 0     /* ticks for which a server may go on to name the list before the one that it knows */
#endif
#ifndef WAIT
#define WAIT TERM   /* for which the list must have been committed and the same */
#endif

/* The lists, as bits. s1 and s2 are on each, and in GROW and SHRINK s3 is, too. */
#if defined(SHRINK)
#define LIST(n) ((n)==0 -> 31 : ((n)==1 -> 15 : 7))
#elif defined(REPLACE)
#define LIST(n) ((n)==0 -> 11 : ((n)==1 -> 27 : 19))
#else
#define LIST(n) ((n)==0 -> 7 : ((n)==1 -> 15 : 31))
#endif
#define ON(n,s)  ((LIST(n)>>(s))&1)
#define SIZE(n)  (ON(n,0)+ON(n,1)+ON(n,2)+ON(n,3)+ON(n,4))
#define MAJORITY(n,OF) (2*((ON(n,0)&&OF(n,0))+(ON(n,1)&&OF(n,1))+(ON(n,2)&&OF(n,2))+(ON(n,3)&&OF(n,3))+(ON(n,4)&&OF(n,4))) > SIZE(n))

/* Of server s. */
byte knows[5];      /* the list in its log */
byte names[5];      /* in its acknowledgements */
byte late[5];       /* ticks since the two differ */
bool refuses[5];    /* it has applied the suspension */
byte by0[5];        /* for how long A may count its acknowledgement of list 0, */
byte by1[5];        /* list 1, */
byte by2[5];        /* and list 2 */

/* Of the leader. */
byte list;          /* the newest */
bool committed;
byte steady;        /* ticks since then */
bool suspended;
bool gone;          /* a majority has said that its word has run out */
bool given;

#define GRANTS0(n,s) (by0[s]>0)
#define GRANTS1(n,s) (by1[s]>0)
#define GRANTS2(n,s) (by2[s]>0)
#define ACTIVE (MAJORITY(0,GRANTS0) || MAJORITY(1,GRANTS1) || MAJORITY(2,GRANTS2))
#ifdef REACH
#define SAFE assert(!(given && list==2))
#else
#define SAFE assert(!(given && ACTIVE))
#endif

/* Servers that are on the same lists are alike: see slot.pml. */
#ifdef TRACE
#define SORT skip
#else
c_code {
#define SWAP(v) { unsigned char x_ = now.v[a]; now.v[a] = now.v[b]; now.v[b] = x_; }
#define CMP(v) if (now.v[a] != now.v[b]) { if (now.v[a] < now.v[b]) return; goto swap; }
static void order(int a, int b) {
	CMP(knows) CMP(names) CMP(late) CMP(refuses) CMP(by0) CMP(by1) CMP(by2)
	return;
swap:
	SWAP(knows) SWAP(names) SWAP(late) SWAP(refuses) SWAP(by0) SWAP(by1) SWAP(by2)
}
}
#ifdef REPLACE
#define SORT c_code { order(0,1); }
#else
#define SORT c_code { order(0,1); order(1,2); order(0,1); }
#endif
#endif

#define STEP(guard, say, effect) :: d_step { guard -> say; effect; SAFE; SORT }
#define SERVERS(OPTION)          OPTION(0) OPTION(1) OPTION(2) OPTION(3) OPTION(4)

#define DOWN(n) if :: n>0 -> n-- :: else fi
inline tick() {
	for (i : 0 .. 4) {
		DOWN(by0[i]); DOWN(by1[i]); DOWN(by2[i]);
		if :: names[i]!=knows[i] -> late[i]++ :: else fi
	}
	if :: committed && steady<WAIT -> steady++ :: else fi
}
#define IN_TIME(s) (names[s]==knows[s] || late[s]<STALE)

#if STALE
#define RENAME(s)
#define NAMES(s) STEP(names[s]!=knows[s], printf("s%d names list %d from now on\n", s+1, knows[s]), names[s]=knows[s]; late[s]=0)
#else
#define RENAME(s) names[s]=knows[s]
#define NAMES(s)
#endif
#define GRANT(s) if :: names[s]==0 -> by0[s]=TERM :: names[s]==1 -> by1[s]=TERM :: else -> by2[s]=TERM fi
#define SERVER(s) \
	STEP(knows[s]<list && names[s]==knows[s], printf("s%d learns of list %d\n", s+1, knows[s]+1), knows[s]++; RENAME(s)) \
	NAMES(s) \
	STEP(suspended && !refuses[s], printf("s%d applies the suspension\n", s+1), refuses[s]=1) \
	STEP(!refuses[s] && ON(names[s],s), printf("s%d acknowledges A, by list %d\n", s+1, names[s]), GRANT(s))

#define KNOWS(n,s) (knows[s]>=(n))
#define SILENT(n,s) (refuses[s] && by0[s]==0 && by1[s]==0 && by2[s]==0)
#ifdef TWO_AT_ONCE      /* the next change doesn't wait until the one before is committed */
#define MAY_CHANGE true
#else
#define MAY_CHANGE committed
#endif
#ifdef OLD_ANSWERS      /* of a list before count */
#define ASK_AGAIN skip
#else
#define ASK_AGAIN gone=0
#endif
#ifdef NO_WAIT
#define STEADY true
#else
#define STEADY (committed && steady>=WAIT)
#endif

active proctype System() {
	byte i;
	d_step { committed=1; steady=WAIT }
	do
	STEP(IN_TIME(0) && IN_TIME(1) && IN_TIME(2) && IN_TIME(3) && IN_TIME(4), printf("--- tick\n"), tick(); i=0)
	SERVERS(SERVER)
	STEP(list<2 && MAY_CHANGE && !given, printf("the leader proposes list %d\n", list+1), list++; committed=0; steady=0; ASK_AGAIN)
	STEP(!committed && MAJORITY(list,KNOWS), printf("list %d is committed\n", list), committed=1)
	STEP(!suspended, printf("the slot is suspended\n"), suspended=1)
	STEP(suspended && !gone && MAJORITY(list,SILENT), printf("a majority of list %d says that its word has run out\n", list), gone=1)
	STEP(gone && STEADY && !given, printf("the slot is given to another\n"), given=1)
	od
}
