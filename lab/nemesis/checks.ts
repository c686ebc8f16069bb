/**
 * The final checks of a nemesis run. etcdctl checks the data and the members on every server, and the log checker
 * verifies the protocol rules.
 */
import * as z from 'zod'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { type Check, check } from '../demo/checks.ts'
import { etcdctl } from '../machines/key-value.ts'
import { until } from '../machines/until.ts'
import type { LabView } from '../machines/view.ts'
import type { DatastoreServer } from '../machines/writer.ts'
import type { NemesisHosts } from './hosts.ts'
import type { Ledger } from './ledger.ts'
import { RULES, type Rule, type RuleChecker } from './rule-checker.ts'

export interface Evidence {
  readonly fleet: NemesisHosts
  readonly view: LabView
  readonly servers: readonly DatastoreServer[]
  /** The datastore's ID at bootstrap. */
  readonly datastoreId: string
  readonly ledger: Ledger
  readonly checker: RuleChecker
}

/** The directory of the etcd credentials on every server. */
export const CREDENTIALS = '/run/muster.run/etcd'
/** Allows for an etcd leader election. */
const TIMEOUT_MS = 60_000
const ERRORS_SHOWN = 5

/** JSON.parse would round etcd's 64-bit numbers. */
const bigNumbers = (json: string): unknown =>
  JSON.parse(json.replaceAll(/"(cluster_id|member_id|ID)":\s*(\d+)/g, '"$1":"$2"'))

const contentSchema = z.object({
  kvs: z.array(z.object({ key: z.base64(), value: z.base64() })).default([]),
})
const membersSchema = z.object({
  header: z.object({ cluster_id: z.string() }),
  members: z.array(
    z.object({ name: z.string(), clientURLs: z.array(z.string()), isLearner: z.boolean().default(false) }),
  ),
})
const historySchema = z.object({
  history: z.array(z.object({ cause: z.string(), index: z.number() })),
})

export async function finalChecks(evidence: Evidence): Promise<Check[]> {
  const { fleet, ledger, checker } = evidence
  const checks = [
    await check('every acknowledged write is there, through every server', () => contents(evidence)),
    await check('no read was stale', () => none(ledger.staleReads, `${ledger.counts.reads} reads`)),
  ]
  for (const rule of Object.keys(RULES) as Rule[])
    checks.push(await check(RULES[rule], () => none(checker.faults(rule), seenOf(rule, checker))))
  checks.push(
    await check('etcd is the datastore that was formed, and its members are the servers of the plan', () =>
      membership(evidence),
    ),
    await check('the plan’s history has no overlapping locks, and one datastore', () => history(evidence)),
    await check('no daemon ended by itself', () =>
      none(fleet.ended, `${checker.count('node.started')} starts`),
    ),
  )
  return checks
}

/** Throws with the first few errors, or returns `seen` if there are none. */
function none(errors: readonly string[], seen: string): string {
  if (errors.length === 0) return seen
  const more = errors.length > ERRORS_SHOWN ? ` and ${errors.length - ERRORS_SHOWN} more` : ''
  throw new Error(`${errors.slice(0, ERRORS_SHOWN).join('; ')}${more}`)
}

function seenOf(rule: Rule, checker: RuleChecker): string {
  switch (rule) {
    case 'genesis':
      return checker.genesis?.slice(0, 12) ?? none(['nobody ever held one'], '')
    case 'leader':
      return `${checker.leaders} terms`
    case 'plan':
      return `${checker.count('plan.certified')} certificates`
    case 'acts':
      return `${checker.count('act.permitted')} permitted`
    case 'ownHand':
      return `${checker.count('datastore.ending')} times a daemon ended its etcd`
    case 'address':
      return `${checker.addresses} addresses`
  }
}

async function contents({ servers, ledger }: Evidence): Promise<string> {
  const errors: string[] = []
  let keys = 0
  for (const server of servers) {
    const content = await contentOf(server)
    keys = Math.max(keys, content.size)
    errors.push(...ledger.verify(content).map((error) => `${server.host.name}: ${error}`))
  }
  const { acknowledged } = ledger.counts
  return none(errors, `${acknowledged} acknowledged writes, ${keys} keys, ${servers.length} servers`)
}

async function contentOf({ host, address }: DatastoreServer): Promise<Map<string, string>> {
  const args = ['get', '--prefix', 'nemesis/', '--write-out=json']
  const text = await withRetries(`the content on ${host.name}`, () =>
    etcdctl(host, CREDENTIALS, [address], args),
  )
  const plain = (base64: string): string => Buffer.from(base64, 'base64').toString('utf8')
  return new Map(
    contentSchema.parse(JSON.parse(text)).kvs.map(({ key, value }) => [plain(key), plain(value)]),
  )
}

export async function membersOf({ host, address }: DatastoreServer) {
  const args = ['member', 'list', '--write-out=json']
  const text = await withRetries(`the members on ${host.name}`, () =>
    etcdctl(host, CREDENTIALS, [address], args),
  )
  return membersSchema.parse(bigNumbers(text))
}

async function membership({ view, servers, datastoreId }: Evidence): Promise<string> {
  const errors: string[] = []
  const [status] = view.values()
  const wanted = planned(status)
  for (const server of servers) {
    const { header, members } = await membersOf(server)
    if (header.cluster_id !== datastoreId) errors.push(`${server.host.name} is in another datastore`)
    const found = members.map(({ clientURLs }) => clientURLs.join()).sort()
    if (found.join() !== wanted.join()) errors.push(`${server.host.name}: ${found} instead of ${wanted}`)
    for (const { name, isLearner } of members) if (isLearner) errors.push(`${name} is a learner`)
  }
  return none(errors, wanted.join(', '))
}

const planned = (status: StatusDocument | undefined): string[] =>
  (status?.nodes ?? [])
    .filter((node) => node.role === 'server')
    .map((node) => `https://${node.address}:2379`)
    .sort()

async function history({ servers }: Evidence): Promise<string> {
  const errors: string[] = []
  let lines = 0
  for (const { host } of servers) {
    const { stdout, stderr, exitCode } = await host.muster(['history', '--json'])
    if (exitCode !== 0) throw new Error(`${host.name}: ${stderr}`)
    const { history } = historySchema.parse(JSON.parse(stdout))
    lines = Math.max(lines, history.length)
    let open: string | null = null
    for (const { cause, index } of history) {
      const where = `${host.name}, index ${index}: ${cause}`
      if (cause === 'initialise' || cause === 'join') {
        if (open !== null && !(open === 'initialise' && cause === open)) errors.push(`${where} while ${open}`)
        open = cause
      } else if (cause === 'initialised' || cause === 'joined' || cause === 'abort') open = null
    }
    if (history.filter(({ cause }) => cause === 'initialised').length > 1)
      errors.push(`${host.name}: initialised more than once`)
  }
  return none(errors, `${lines} changes`)
}

function withRetries(what: string, ask: () => Promise<string>): Promise<string> {
  return until(what, ask, { timeoutMs: TIMEOUT_MS, everyMs: 250 })
}
