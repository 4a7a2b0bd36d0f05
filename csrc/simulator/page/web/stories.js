// Guided stories. Each one is a link whose steps are all known, and chapters. A chapter ends at
// `until` (seconds), where the page pauses. tests/page/test_stories.py checks what each text says.

const link = (...steps) =>
  `nodes=5&copies=3&net=world&seed=1&do=${steps.map(([s, step]) => `${s * 1e6},${step}`).join(';')}`;

export const STORIES = [
  {
    title: 'One copy is enough',
    key: 'greeting',
    link: link(
      [0.5, 'put,greeting,hello,all'],
      [2, 'kill,4'],
      [2, 'kill,1'],
      [3.2, 'get,greeting,one'],
      [4.5, 'put,greeting,bye,all'],
      [5.6, 'put,greeting,bye,one'],
      [7, 'start,4'],
      [7, 'start,1'],
    ),
    chapters: [
      {
        until: 1.5,
        text: 'You write “hello” to the key greeting, at the default level “all”. The answer comes when all three nodes of this key, n4, n1 and n3, have it on disk.',
      },
      { until: 3, text: 'Two of these three nodes are killed. One copy is left, on n3.' },
      { until: 4.3, text: 'You read greeting, and n3 answers “hello”. One copy is enough.' },
      {
        until: 5.4,
        text: 'You write “bye” at level “all”. That needs all three copies, so dkv refuses, and nothing is written.',
      },
      {
        until: 6.8,
        text: 'Level “one” needs only one copy, so there the same write succeeds. For now, only n3 has it.',
      },
      {
        until: 10,
        text: 'n1 and n4 start again and get what they have missed. Nobody has to do anything.',
      },
    ],
  },
  {
    title: 'Why quorums',
    key: 'price',
    speed: 0.5,
    link: link(
      [0.5, 'put,price,10,all'],
      [2, 'split,baaaa'],
      [4, 'put,price,12,quorum'],
      [7, 'get,price,one,1'],
      [10, 'get,price,quorum,1'],
      [12, 'heal'],
      [17, 'get,price,quorum,1'],
    ),
    chapters: [
      {
        until: 1.5,
        text: 'The key price has the value 10. Three nodes have a copy: n3, n2 and n1.',
      },
      { until: 3.5, text: 'The network breaks. n1 runs, but cannot reach the other nodes.' },
      {
        until: 6,
        text: 'You write 12 at level “quorum”, which needs a majority: two copies of three. n3 and n2 have it; n1 still has 10.',
      },
      {
        until: 9.5,
        text: 'You ask n1 at level “one”, so it looks only at its own copy and answers 10. One copy can be old.',
      },
      {
        until: 11.5,
        text: 'You ask n1 at level “quorum”. Now it refuses, because it reaches no second copy. Two quorums always share a node, so a quorum read never misses a quorum write.',
      },
      {
        until: 19,
        text: 'The network is repaired. n1 gets the 12, and a read at level “quorum” returns it.',
      },
    ],
  },
  {
    title: 'Losing a disk',
    key: 'visits',
    link: link([1.2, 'wipe,1'], [1.7, 'get,visits,one,1']),
    chapters: [
      {
        until: 1,
        text: 'n1 has a copy of more than half of the 120 keys. The key visits is one of them.',
      },
      {
        until: 1.65,
        text: 'The disk of n1 breaks. n1 starts with an empty one: all its copies are gone.',
      },
      {
        until: 2.3,
        text: 'You ask n1 for visits. An empty store could answer “no such key”. n1 knows that it has lost data, so it asks the others and returns their value.',
      },
      {
        until: 5,
        text: 'The other nodes send back all that was lost. When n1 has compared everything with them, it may answer “no such key” by itself again.',
      },
    ],
  },
  {
    title: 'Clocks lie',
    key: 'price',
    speed: 0.5,
    link: link(
      [0, 'load,6,quorum,one'],
      [0.5, 'put,price,10,all,3'],
      [2, 'clock,3,3600000'],
      [2, 'split,aabaa'],
      [3, 'put,price,alone,one,3'],
      [4.6, 'heal'],
      ...[1, 2, 4, 5].map((node) => [6, `clock,${node},3600000`]),
      [8, 'put,price,early,all,3'],
      ...[1, 2, 3, 4, 5].map((node) => [9.5, `clock,${node},0`]),
      [11.5, 'put,price,late,all,2'],
      [13.5, 'get,price,quorum'],
    ),
    chapters: [
      {
        until: 1.5,
        text: 'Each value has a time stamp, so that all copies agree which one is newest. The key price has the value 10.',
      },
      {
        until: 2.8,
        text: 'The clock of n3 jumps: it is an hour fast now. n3 is cut off, so it cannot ask the others.',
      },
      {
        until: 4.5,
        text: 'You send n3 the new value “alone”. It remembers the clocks of the others and trusts them more than its own, so the stamp is right.',
      },
      {
        until: 9.3,
        text: 'The network is back, but now all clocks are an hour fast, and no node can notice. You write “early”. Its stamp is an hour ahead.',
      },
      {
        until: 13,
        text: 'The clocks are right again. You write “late”. A store that trusts clocks would keep “early”: its stamp is newer.',
      },
      {
        until: 15,
        text: 'You read “late”. dkv gave it a stamp after that of “early”: the later write wins, whatever the clocks do.',
      },
    ],
  },
  {
    title: 'All or nothing',
    key: 'savings',
    speed: 0.5,
    link: link(
      [0.3, 'put,savings,100,all'],
      [0.3, 'put,wallet,0,all'],
      [1.5, 'transfer,savings,wallet,10,5'],
      [2.3, 'kill,5'],
      [3.5, 'get,savings,one'],
      [8, 'start,5'],
      [10, 'transfer,savings,wallet,10,5'],
      [11.72, 'kill,5'],
      [13, 'get,savings,one'],
      [16, 'get,wallet,one'],
    ),
    chapters: [
      {
        until: 1.3,
        text: 'You have 100 in savings and 0 in wallet. The two keys are on different sets of nodes.',
      },
      {
        until: 3.3,
        text: 'You transfer 10. n5 coordinates: it locks both keys, and then it is killed. You cannot know whether the money has moved.',
      },
      {
        until: 7.5,
        text: 'You read savings. The other nodes find the lock and no decision, so they decide “aborted” and unlock. You read 100: nothing has moved.',
      },
      {
        until: 12.8,
        text: 'n5 is back, and you try again. This time n5 is killed after it has sent the decision “committed” to other nodes. Both keys are still locked.',
      },
      {
        until: 15.5,
        text: 'You read savings. The others find the decision, which has the new values, and finish the transfer. You read 90.',
      },
      {
        until: 18,
        text: 'You read wallet: 10. Whenever the coordinator dies, both keys change or neither does.',
      },
    ],
  },
];
