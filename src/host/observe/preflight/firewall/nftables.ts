/** Parses the output of `nft --json list ruleset` (libnftables-json(5)). */
import * as z from 'zod'
import { shellQuotedIfNeeded } from '../../../../core/base/shell-quoted.ts'
import { type BaseChain, type ChainRule, type Condition, type Field, UNKNOWN_MATCH } from './chains.ts'
import type { Traffic } from './rules.ts'

const statementSchema = z.record(z.string(), z.unknown())
type Statement = z.infer<typeof statementSchema>

const tableItemSchema = z.object({ family: z.string(), table: z.string() })
const itemSchema = z.object({
  chain: tableItemSchema.extend({
    name: z.string(),
    hook: z.string().optional(),
    policy: z.string().optional(),
  }),
  rule: tableItemSchema.extend({
    chain: z.string(),
    expr: z.array(statementSchema.catch({ unknown: null })),
  }),
  set: tableItemSchema.extend({ name: z.string(), elem: z.array(z.unknown()).default([]) }),
})
const rulesetSchema = z.object({ nftables: z.array(itemSchema.partial()) })
type Sets = readonly z.infer<typeof itemSchema>['set'][]

const scalarSchema = z.union([z.string(), z.number()]).transform(String)
const valuesSchema = z.array(
  z.union([
    scalarSchema,
    z.object({ range: z.array(scalarSchema) }).transform(({ range }) => range.join('-')),
    z
      .object({ prefix: z.object({ addr: scalarSchema, len: scalarSchema }) })
      .transform(({ prefix }) => `${prefix.addr}/${prefix.len}`),
  ]),
)
const keySchema = z.object({ key: z.string() })
const operandSchema = z.object({
  meta: keySchema,
  ct: keySchema,
  payload: z.object({ protocol: z.string(), field: z.string() }),
})
const matchSchema = z.object({
  op: z.enum(['==', '!=', 'in']),
  left: operandSchema.partial(),
  right: z.unknown(),
})
const setSchema = z.object({ set: z.unknown() })
const jumpSchema = z.object({ target: z.string() })
const verdictMapSchema = z.object({
  key: z.unknown(),
  data: z.object({ set: z.array(z.tuple([z.unknown(), statementSchema])) }),
})

const HEADER_FIELDS: Readonly<Record<string, Field>> = {
  protocol: 'protocol',
  dport: 'port',
  saddr: 'from',
  daddr: 'to',
}
const META_FIELDS: Readonly<Record<string, Field>> = {
  l4proto: 'protocol',
  nfproto: 'family',
  iif: 'input',
  iifname: 'input',
  oif: 'output',
  oifname: 'output',
  state: 'state',
}
const ACTIONS: Readonly<Record<string, ChainRule['action']>> = {
  accept: 'accept',
  drop: 'drop',
  reject: 'drop',
  return: 'return',
  queue: 'unknown',
  vmap: 'unknown',
  xt: 'unknown',
  unknown: 'unknown',
}

function parseConditions(statement: Statement, sets: Sets): Condition[] {
  if ('counter' in statement || 'log' in statement) return []
  const match = matchSchema.safeParse(statement.match).data
  if (match === undefined) return [UNKNOWN_MATCH]

  const { op, left, right } = match
  const elements = sets.find(({ name }) => right === `@${name}`)?.elem ?? setSchema.safeParse(right).data?.set
  const values = valuesSchema.safeParse([elements ?? right].flat()).data
  const field = left.payload
    ? HEADER_FIELDS[left.payload.field]
    : META_FIELDS[(left.meta ?? left.ct)?.key ?? '']
  const condition = values === undefined ? UNKNOWN_MATCH : { field, values, isNegated: op === '!=' }

  const header = left.payload?.protocol ?? 'ip'
  if (header === 'ip' || header === 'th') return [condition]
  if (header === 'ether' || header === 'vlan') return [UNKNOWN_MATCH]
  // A match on a header such as tcp or ip6 also requires that protocol.
  return [{ field: 'protocol', values: [header], isNegated: false }, condition]
}

/** Converts one nftables rule. A verdict map becomes one rule for each of its entries. */
function parseRules(statements: readonly Statement[], sets: Sets): ChainRule[] {
  const matches = statements.slice(0, -1)
  const [kind = '', argument] = Object.entries(statements.at(-1) ?? {})[0] ?? []
  const verdictMap = verdictMapSchema.safeParse(argument).data
  if (verdictMap !== undefined) {
    return verdictMap.data.set.flatMap(([right, verdict]) =>
      parseRules([...matches, { match: { op: '==', left: verdictMap.key, right } }, verdict], sets),
    )
  }

  const conditions = matches.flatMap((statement) => parseConditions(statement, sets))
  if (kind !== 'jump' && kind !== 'goto') return [{ conditions, action: ACTIONS[kind] ?? 'continue' }]
  return [{ conditions, action: { chain: jumpSchema.parse(argument).target, isGoto: kind === 'goto' } }]
}

function formatMatch({ direction, port, device, from, to }: Traffic): string {
  if (port !== undefined) return port.replace(/(\d+)\/(\w+)/, '$2 dport $1')
  if (device !== undefined) return `${direction === 'in' ? 'iifname' : 'oifname'} ${device}`
  return from === undefined ? `ip daddr ${to}` : `ip saddr ${from}`
}

/**
 * Returns the IPv4 base chains, except those of firewalld and kube-proxy.
 * @param iptablesTables the tables that `iptables-save` has listed, whose matches nft does not show
 * @throws if the text is no rule set
 */
export function nftablesChains(json: string, iptablesTables: readonly string[]): BaseChain[] {
  const items = rulesetSchema.parse(JSON.parse(json)).nftables
  return items.flatMap(({ chain }): BaseChain | [] => {
    if (chain?.hook === undefined || !['ip', 'inet'].includes(chain.family)) return []
    const { family, name, hook, policy } = chain
    const isIptablesChain =
      family === 'ip' && name === hook.toUpperCase() && iptablesTables.includes(chain.table)
    if (isIptablesChain || ['firewalld', 'kube-proxy'].includes(chain.table)) return []

    const isInTable = (item: z.infer<typeof tableItemSchema>): boolean =>
      item.family === family && item.table === chain.table

    const sets = items.flatMap(({ set }) => set ?? []).filter(isInTable)
    const rules = items.flatMap(({ rule }) => rule ?? []).filter(isInTable)
    const table = new Map<string, ChainRule[]>()
    for (const [chainName, chainRules] of Map.groupBy(rules, (rule) => rule.chain)) {
      table.set(
        chainName,
        chainRules.flatMap(({ expr }) => parseRules(expr, sets)),
      )
    }

    const insertCommand = `nft insert rule ${family} ${shellQuotedIfNeeded(chain.table)} ${shellQuotedIfNeeded(name)}`
    return {
      table,
      name,
      hook,
      dropsByDefault: policy === 'drop',
      describe: () => `the chain ${family} ${chain.table} ${name}`,
      fix: (traffic) => `${insertCommand} ${formatMatch(traffic)} accept`,
    }
  })
}
