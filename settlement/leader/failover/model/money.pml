/* Who is paid for the time of a slot. Leases A and B take turns: A has epoch 1, B epoch 2, A epoch 3. A's task goes on
 * when its slot is given away, until A hears that it has it again. A is paid for no more ticks than it ran while it had it.
 *
 * A host claims the ticks that its task ran under each epoch, by its own belief; its records come late or never. The
 * ledger pays at most as long as the epoch lasted. The names after #ifdef are faults to put in.
 */
#ifndef END
#define END 7
#endif

byte now_;          /* ticks */
byte epoch = 1;     /* in the ledger */
byte from3;         /* when it came to 3 */
byte until1;        /* until when epoch 1 is paid */
byte fromB;
byte believes = 1;  /* A */
bool stands;        /* its task */
byte ran;           /* ticks that it ran while A had the slot */
byte claims1; byte claims3;     /* ticks that it ran under the epoch that A believed in */
byte paid1; byte paid2; byte paid3;

#define MIN(a,b)  ((a)<(b) -> (a) : (b))
#define LENGTH1   (epoch==1 -> now_ : until1)
#define LENGTH3   (epoch==3 -> now_-from3 : 0)

#ifdef ONE_TOTAL    /* over all epochs: what isn't paid yet is taken to be of the present one */
#define CLAIM3    (claims1+claims3-paid1)
#else
#define CLAIM3    claims3
#endif
#ifdef PAID_UNTIL_HEARD     /* epoch 1 is paid until A's word for it, not until it was last acknowledged */
#define PAY1      claims1
#else
#define PAY1      MIN(claims1, LENGTH1)
#endif

#ifdef REACH
#define SAFE assert(!(paid1>0 && paid2>0 && paid3>0 && claims1+claims3>ran))
#else
#define SAFE assert(paid1+paid3<=ran && paid1+paid2+paid3<=now_)
#endif
#ifdef GAP          /* in epoch 1, too: what ran after its end may fill it */
#define MAY_STAND true
#else
#define MAY_STAND (epoch>1)
#endif
#define STEP(guard, say, effect) :: d_step { guard -> say; effect; SAFE }

active proctype System() {
	do
	STEP(now_<END, printf("--- tick\n"), now_++;
		if
		:: !stands ->
			if :: believes==1 -> claims1++ :: else -> claims3++ fi;
			if :: epoch!=2 -> ran++ :: else fi
		:: else
		fi)
	STEP(MAY_STAND, printf("A's task stands still, or goes on\n"), stands=1-stands)
	STEP(epoch==1, printf("B has the slot\n"), epoch=2; until1=now_; fromB=now_)
	STEP(epoch==2, printf("A has the slot again\n"), epoch=3; from3=now_; paid2=now_-fromB)
	STEP(epoch==3 && believes==1, printf("A hears that it has epoch 3\n"), believes=3)
	STEP(PAY1>paid1, printf("A's record of epoch 1 comes: %d ticks\n", claims1), paid1=PAY1)
	STEP(epoch==3 && MIN(CLAIM3, LENGTH3)>paid3, printf("A's record of epoch 3 comes: %d ticks\n", CLAIM3), paid3=MIN(CLAIM3, LENGTH3))
	od
}
