/** Defines the `muster node` subcommands that change a machine's membership or role. */

import { SERVER_LATENCY_MAX_MS } from '../../core/base/timing.ts'
import type { CommandSpec } from '../framework/command-spec.ts'
import { ACCEPT_DATA_LOSS_HELP, ALLOW_UNCHECKED_HELP, DEPARTURE_HELP } from '../framework/departure.ts'
import { SKIP_DRAIN_HELP } from '../framework/drain.ts'

const NODE_ARG_HELP = 'a machine name or ID prefix'
const DEPARTURE_FLAGS = {
  'accept-data-loss': ACCEPT_DATA_LOSS_HELP,
  'allow-unchecked': ALLOW_UNCHECKED_HELP,
  'skip-drain': SKIP_DRAIN_HELP,
}

const DEMOTION_HELP = `
First, muster hands the backups that the server stores over to the other servers. If that is impossible, the command
stops and names the backups that would be lost.
`

const nodeCommandSpec = (
  verb: 'promote' | 'demote' | 'remove' | 'revoke',
  texts: Pick<CommandSpec, 'summary' | 'description' | 'question' | 'departure' | 'help'>,
  flags: CommandSpec['flags'] = {},
): CommandSpec => ({
  ...texts,
  args: { node: NODE_ARG_HELP },
  flags,
  retriesWhenBusy: true,
  command: ([node = '']) => ({ verb, node }),
})

export const NODE_COMMANDS: Readonly<Record<string, CommandSpec>> = {
  approve: {
    summary: 'let a waiting machine join',
    description:
      'Admits a waiting machine as an agent. With --server, the machine may later become a server, for example to replace a failed server.',
    args: { node: NODE_ARG_HELP },
    flags: { server: 'allow the machine to become a server' },
    question: null,
    command: ([node = ''], flags) => ({
      verb: 'approve',
      node,
      as: flags.has('server') ? 'server' : 'agent',
    }),
  },
  promote: {
    ...nodeCommandSpec('promote', {
      summary: 'make an agent a server',
      description:
        'Promotes an agent to a server. The machine first becomes a voter, and then joins the datastore.',
      question: null,
    }),
    warning: ({ self, nodes }, nodeArg = '') => {
      const { name, rttMs = 0 } =
        nodes.find((node) => node.name === nodeArg || node.id.startsWith(nodeArg)) ?? {}
      return self.role === 'server' && rttMs > SERVER_LATENCY_MAX_MS
        ? `${name} is ${rttMs} ms away from ${self.name}: each write to Kubernetes may take that long.`
        : null
    },
  },
  demote: nodeCommandSpec(
    'demote',
    {
      summary: 'make a server an agent',
      description:
        'Demotes a server to an agent. The machine is drained, leaves the datastore and stops voting.',
      question: (name) => `${name} leaves the datastore and becomes an agent.`,
      departure: 'demote',
      help: DEMOTION_HELP,
    },
    DEPARTURE_FLAGS,
  ),
  remove: nodeCommandSpec(
    'remove',
    {
      summary: 'remove a machine from the cluster',
      description:
        'Removes a machine from the mesh, the datastore and the cluster. A reachable machine is drained first. Its mesh address is never reused. After `muster reset`, it can join as a new machine with the token.',
      question: (name) => `${name} leaves the cluster permanently.`,
      departure: 'remove',
      help: DEPARTURE_HELP,
    },
    DEPARTURE_FLAGS,
  ),
  revoke: nodeCommandSpec('revoke', {
    summary: 'ban a machine permanently, for example after theft',
    description:
      'Removes a machine immediately and bans its key. The machine still knows the token, so from then on new machines need `muster node approve`.',
    question: (name) =>
      `${name} is banned permanently, and from now on new machines need \`muster node approve\`.`,
    departure: 'revoke',
  }),
  replace: {
    summary: 'give a reinstalled machine its name back',
    description:
      'Replaces the node of a reinstalled machine. The old node leaves the cluster, and the new node takes its name. Both are drained first if they are reachable.',
    args: { old: `the old node: ${NODE_ARG_HELP}`, new: `the new node: ${NODE_ARG_HELP}` },
    flags: DEPARTURE_FLAGS,
    question: (old, successor) => `${old} leaves the cluster permanently, and ${successor} takes its name.`,
    departure: 'replace',
    help: DEPARTURE_HELP,
    retriesWhenBusy: true,
    command: ([old = '', successor = '']) => ({ verb: 'replace', old, new: successor }),
  },
}
