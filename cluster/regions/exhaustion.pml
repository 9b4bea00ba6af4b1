/* Region A runs out of units and must decide when to reject requests. Region G may hold units in several ways, and the
 * link between them may fail. transfer.pml covers the numbering of messages, so here a response arrives exactly once.
 *
 * Spin checks two properties in every order of events: A rejects only when no unit is left anywhere, and once the link
 * stays up, A uses every unit and then rejects. It also finds an error without any single one of these rules: */
#define SILENCE 1       /* A region that does not respond does not count as empty. */
#define OWN 2           /* A region does not reject before its own share is agreed. */
#define AGREED 3        /* A region is not empty before its share is agreed. */
#define LEASED 4        /* A region is not empty while its nodes hold units. */
#define TRANSIT 5       /* A region does not count as empty while units are on their way to it. */
#define RESEND 6        /* Units that a region has not confirmed are sent again. */
#define RETRY 7         /* A region that is not empty is asked again. */
#define REMOVED 8       /* A removed region counts as empty. */

#ifndef WITHOUT
#define WITHOUT 0
#endif
#define RULE(r) (WITHOUT != r)

#ifndef SHARE
#define SHARE 2         /* units that each region gets once it has agreed */
#endif
#define CUTS 2          /* link failures */

mtype = { none, units, unsettled, nothingLeft };

byte aFree, gFree, gLeased, used, cuts;
bool aAgreed, gAgreed, link = true, removed;
bool asked, gEmpty, rejected;   /* in A's log */
mtype reply = none;             /* G's response, on its way to A */
bool confirms;                  /* the response confirms the unit that A gave */
bool gave, gift, giftLost;      /* A gives one unit to G; gift is set until it arrives */
bool leasedOnce;

#define G_UNSETTLED (!gAgreed && RULE(AGREED) || gLeased > 0 && RULE(LEASED))
/* A retry that would get the same response changes nothing. Leaving it out lets Spin see that A is stuck. */
#define MAY_ASK (!asked || RULE(RETRY) && (gFree > 0 || !G_UNSETTLED && !gift))

init {
	do
	/* Requests use units. G's nodes lease them, and spend or return them. */
	:: d_step { aFree > 0 && !rejected -> aFree--; used++ }
	:: d_step { gFree > 0 && !leasedOnce -> leasedOnce = true; gLeased = gFree; gFree = 0 }
	:: d_step { gLeased > 0 -> gLeased--; used++ }
	:: d_step { gLeased > 0 -> gFree = gFree + gLeased; gLeased = 0 }

	/* The regions learn at different times that the shares are agreed. */
	:: d_step { !aAgreed && (link || removed) -> aAgreed = true; aFree = aFree + SHARE }
	:: d_step { !gAgreed && link -> gAgreed = true; gFree = gFree + SHARE }

	/* The link fails and returns, or G is removed for good. */
	:: d_step { link && cuts < CUTS -> link = false; cuts++; giftLost = gift }
	:: d_step { !link && !removed -> link = true }
	:: d_step { !link && !removed -> removed = true }

	/* A gives G a unit. */
	:: d_step { link && aFree > 0 && !gave -> aFree--; gave = true; gift = true; gEmpty = false }
	:: d_step { link && gift && (!giftLost || RULE(RESEND)) -> gift = false; gFree++ }

	/* A asks, and G responds. */
	:: d_step { link && aFree == 0 && !gEmpty && reply == none && MAY_ASK ->
		asked = true; confirms = gave && !gift;
		if
		:: gFree > 0 -> gFree--; reply = units
		:: gFree == 0 && G_UNSETTLED -> reply = unsettled
		:: else -> reply = nothingLeft
		fi }
	:: d_step { link && reply != none ->
		if
		:: reply == units -> aFree++; asked = false
		:: reply == nothingLeft -> gEmpty = !gave || confirms || !RULE(TRANSIT)
		:: else
		fi;
		reply = none }
	:: d_step { !link && aFree == 0 && !gEmpty && !RULE(SILENCE) -> gEmpty = true }

	/* A rejects, which lasts until the window ends. Only the units of a removed region may be left unused. */
	:: d_step { !rejected && aFree == 0 && (aAgreed || !RULE(OWN)) && (gEmpty || removed && RULE(REMOVED)) ->
		rejected = true; assert(aAgreed && (removed || used == 2*SHARE)) }

	/* Nothing more can happen, so no request may be left undecided. */
	:: timeout -> assert(rejected); break
	od
}
