import { describe, expect, it } from 'vitest'
import { type LoggedEvent, RULES, type Rule, RuleChecker } from '../../../lab/nemesis/rule-checker.ts'
import type { StatusDocument } from '../../../src/core/status/status.ts'
import { node, readyStatus } from '../../host/api/fixtures.ts'

type LogBatch = readonly { readonly host: string; readonly line: LoggedEvent }[]

const on = (host: string, event: string, fields: Readonly<Record<string, unknown>> = {}) => ({
  host,
  line: { ...fields, event },
})
const started = on('one', 'node.started', { id: 'A' })
const startedToo = on('two', 'node.started', { id: 'B' })

function violatedRules(polls: readonly LogBatch[]): Rule[] {
  const checker = new RuleChecker()
  for (const batch of polls) checker.lines(batch)
  return (Object.keys(RULES) as Rule[]).filter((rule) => checker.faults(rule).length > 0)
}

const status = (nodes: readonly { readonly id: string; readonly address: string }[]): StatusDocument => ({
  ...readyStatus(),
  cluster: { ...readyStatus().cluster, id: 'g', leader: null },
  nodes: nodes.map(({ id, address }) => node(1, { id, address, name: id })),
})

const permitted = (host: string, act: string, attempt: number) => on(host, 'act.permitted', { act, attempt })
const done = (host: string, attempt: number) => on(host, 'act.done', { act: 'join', attempt })

describe('the chaos test’s log checker', () => {
  it.for<[Rule, string, LogBatch[]]>([
    [
      'genesis',
      'the bootstrap of two clusters',
      [[on('one', 'cluster.founded', { genesis: 'g' })], [on('two', 'cluster.joined', { genesis: 'h' })]],
    ],
    [
      'leader',
      'two leaders in the same election term',
      [
        [
          on('one', 'leader.elected', { leader: 'A', term: 3 }),
          on('two', 'leader.followed', { leader: 'B', term: 3 }),
        ],
      ],
    ],
    [
      'plan',
      'two different plans with the same sequence number',
      [
        [
          on('one', 'plan.certified', { term: 1, index: 4, cause: 'join' }),
          on('two', 'plan.certified', { term: 2, index: 4, cause: 'lead' }),
        ],
      ],
    ],
    [
      'plan',
      'a node’s return to a plan with a lower sequence number',
      [[5, 4].map((index) => on('one', 'plan.certified', { term: 1, index, cause: 'lead' }))],
    ],
    [
      'acts',
      'two servers joining etcd at the same time',
      [[permitted('one', 'join', 2)], [permitted('two', 'join', 3)], [done('one', 2)]],
    ],
    [
      'acts',
      'a disruption lock with two holders',
      [[permitted('one', 'join', 2), permitted('two', 'join', 2)]],
    ],
    [
      'acts',
      'a disruption lock granted with a lower attempt number than the previous lock',
      [[permitted('one', 'join', 3), done('one', 3)], [permitted('one', 'join', 2)]],
    ],
    [
      'ownHand',
      'muster stopping two servers at once',
      [[on('one', 'datastore.ending')], [on('two', 'datastore.ending')]],
    ],
  ])('reports $1 as a safety violation', ([rule, , polls]) => {
    expect(violatedRules([[started, startedToo], ...polls])).toEqual([rule])
  })

  it.for<[string, LogBatch[]]>([
    [
      'two servers that hold the disruption lock one after the other',
      [[permitted('one', 'join', 2)], [permitted('two', 'join', 3), done('one', 2)]],
    ],
    [
      'a disruption lock that is granted again after the previous holder’s attempt was abandoned',
      [
        [permitted('one', 'join', 2)],
        [on('two', 'act.given-up', { attempt: 2 }), permitted('two', 'join', 3)],
      ],
    ],
    [
      'a retried etcd initialisation',
      [[permitted('one', 'initialise', 1)], [permitted('two', 'initialise', 2)]],
    ],
    [
      'a server that is granted the same disruption lock again after a daemon restart',
      [[permitted('one', 'join', 2)], [started, permitted('one', 'join', 2)]],
    ],
    [
      'etcd members that restart one after another',
      [[on('one', 'datastore.ending')], [on('two', 'datastore.ending'), on('one', 'datastore.started')]],
    ],
    [
      'a wiped machine that starts as a new node',
      [
        [on('one', 'plan.certified', { term: 1, index: 9, cause: 'lead' })],
        [
          on('one', 'node.started', { id: 'C' }),
          on('one', 'plan.certified', { term: 1, index: 3, cause: 'join' }),
        ],
      ],
    ],
  ])('reports no safety violation for %s', ([, polls]) => {
    expect(violatedRules([[started, startedToo], ...polls])).toEqual([])
  })
})

describe('the chaos test’s status checker', () => {
  it.for([
    [
      'two nodes have the same IP address',
      [{ id: 'A', address: '10.0.0.1' }],
      [{ id: 'B', address: '10.0.0.1' }],
    ],
    ['a node’s IP address changes', [{ id: 'A', address: '10.0.0.1' }], [{ id: 'A', address: '10.0.0.2' }]],
  ] as const)('reports a safety violation if %s', ([, before, after]) => {
    const checker = new RuleChecker()
    checker.status('one', status(before))
    expect(checker.faults('address')).toEqual([])
    checker.status('two', status(after))
    expect(checker.faults('address')).toHaveLength(1)
  })
})
