/** Parses the output of `iptables-save`. */
import type { BaseChain, ChainRule, Condition, Field } from './chains.ts'
import type { Traffic } from './rules.ts'

const FIELDS_BY_OPTION: Readonly<Record<string, Field>> = {
  '-p': 'protocol',
  '--dport': 'port',
  '--dports': 'port',
  '-i': 'input',
  '-o': 'output',
  '-s': 'from',
  '-d': 'to',
  '--state': 'state',
  '--ctstate': 'state',
}
const ACTIONS: Readonly<Record<string, ChainRule['action']>> = {
  ACCEPT: 'accept',
  DROP: 'drop',
  REJECT: 'drop',
  RETURN: 'return',
  NFQUEUE: 'unknown',
  QUEUE: 'unknown',
}
/** The chains at which ufw and firewalld take over. Both have their own check. */
const MANAGED_CHAINS = /^(ufw-before-(input|output|forward)|(INPUT|FORWARD)_(IN_)?ZONES)$/
/** The match extensions whose options say everything that they match. */
const PLAIN_MODULES = /-m (tcp|udp|multiport|state|conntrack|comment --comment ("(\\.|[^"\\])*"|\S+))/g

const RULE_LENGTH_MAX = 160

function parseRule(line: string, tableText: string): ChainRule {
  const [matches = '', jump, target = ''] = line.replace(PLAIN_MODULES, '').split(/ -([jg]) (\S+)/)
  const conditions = [...matches.matchAll(/(! )?(-\S+)(?: ([^-!\s]\S*))?/g)].map(
    ([, negation, option = '', value = '']): Condition => {
      const field = FIELDS_BY_OPTION[option]
      const values = (field === 'state' ? value.toLowerCase() : value).split(',')
      return { field, values, isNegated: negation !== undefined }
    },
  )

  // kube-router accepts the packets of pods that its own chains have marked.
  if (line.includes('--mark 0x20000/0x20000')) return { conditions, action: 'continue' }
  if (MANAGED_CHAINS.test(target) && tableText.includes(`\n-A ${target} `)) {
    return { conditions, action: 'accept' }
  }
  // A target such as LOG acts like an empty chain.
  return { conditions, action: ACTIONS[target] ?? { chain: target, isGoto: jump === 'g' } }
}

function formatMatch({ direction, port, device, from, to }: Traffic): string {
  if (port !== undefined) return port.replace(/(\d+)\/(\w+)/, '-p $2 --dport $1')
  if (device !== undefined) return `${direction === 'in' ? '-i' : '-o'} ${device}`
  return from === undefined ? `-d ${to}` : `-s ${from}`
}

export function iptablesChains(binary: string, listing: string): BaseChain[] {
  return [...listing.matchAll(/^\*(filter|raw|mangle|security)$.*?^COMMIT$/gms)].flatMap(
    ([text, tableName]) => {
      const linesByChain = Map.groupBy(text.matchAll(/^-A (\S+)(.*)/gm), ([, chain = '']) => chain)
      const table = new Map<string, ChainRule[]>()
      for (const [chain, rules] of linesByChain) {
        table.set(
          chain,
          rules.map(([, , line = '']) => parseRule(line, text)),
        )
      }

      const command = tableName === 'filter' ? binary : `${binary} -t ${tableName}`
      return [...text.matchAll(/^:(\w+) (ACCEPT|DROP)/gm)].map(
        ([, name = '', policy]): BaseChain => ({
          table,
          name,
          hook: name.toLowerCase(),
          // Docker sets the policy of FORWARD to DROP, which is harmless because the pod network appends its own rules.
          dropsByDefault: policy === 'DROP' && name !== 'FORWARD',
          awaitsKubernetes: tableName === 'filter' && !text.includes('\n:KUBE-'),
          describe(index) {
            const rule = linesByChain.get(name)?.[index]?.[0]
            return rule === undefined
              ? `the policy of ${name}`
              : `the rule "${rule.slice(0, RULE_LENGTH_MAX)}"`
          },
          // At the top of the chain, the rule would bypass Kubernetes' network policies.
          fix: (traffic, index) => `${command} -I ${name} ${index + 1} ${formatMatch(traffic)} -j ACCEPT`,
        }),
      )
    },
  )
}
