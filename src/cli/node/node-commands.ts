import { SERVER_LATENCY_MAX_MS } from '../../core/base/timing.ts'
import type { CommandSpec } from '../framework/command-spec.ts'
import { ALLOW_UNCHECKED_HELP } from '../framework/departure.ts'

const NODE = 'its name, or the beginning of its ID'
const OVERRIDE = { 'allow-unchecked': ALLOW_UNCHECKED_HELP }

const about = (
  verb: 'promote' | 'demote' | 'remove' | 'revoke',
  texts: Pick<CommandSpec, 'summary' | 'description' | 'question' | 'departure'>,
): CommandSpec => ({
  ...texts,
  args: { node: NODE },
  flags: verb === 'remove' ? OVERRIDE : {},
  waits: true,
  command: ([node = '']) => ({ verb, node }),
})

export const NODE_COMMANDS: Readonly<Record<string, CommandSpec>> = {
  approve: {
    summary: 'let a waiting machine join',
    description:
      'Lets a waiting machine join as an agent; with --server it may become a server later, such as in place of a lost one.',
    args: { node: NODE },
    flags: { server: 'it may become a server' },
    question: null,
    command: ([node = ''], flags) => ({
      verb: 'approve',
      node,
      as: flags.has('server') ? 'server' : 'agent',
    }),
  },
  promote: {
    ...about('promote', {
      summary: 'make an agent a server',
      description: 'The agent becomes a server: first it votes, then it joins the datastore.',
      question: null,
    }),
    warning: ({ self, nodes }, word = '') => {
      const { name, rttMs = 0 } = nodes.find((node) => node.name === word || node.id.startsWith(word)) ?? {}
      return self.role === 'server' && rttMs > SERVER_LATENCY_MAX_MS
        ? `${name} is ${rttMs} ms away from ${self.name}: each write to Kubernetes may take that long.`
        : null
    },
  },
  demote: about('demote', {
    summary: 'make a server an agent',
    description: 'The server leaves the datastore, stops voting, and stays as an agent.',
    question: (name) => `${name} leaves the datastore and becomes an agent.`,
  }),
  remove: about('remove', {
    summary: 'remove a machine from the cluster',
    description:
      'The machine leaves mesh, datastore and cluster. Its address is never used again. After `muster reset` it can join as a new machine with the token.',
    question: (name) => `${name} leaves the cluster for good.`,
    departure: 'remove',
  }),
  revoke: about('revoke', {
    summary: 'shut a machine out for ever, such as a stolen one',
    description:
      'Like remove, but at once, and its key can never join again. Because it still knows the token, newcomers need `muster node approve` from then on.',
    question: (name) =>
      `${name} is shut out for ever, and from now on newcomers need \`muster node approve\`.`,
    departure: 'revoke',
  }),
  replace: {
    summary: 'give a reinstalled machine its name back',
    description:
      'For a machine that was reinstalled: its old node leaves the cluster, and the new one takes its name.',
    args: { old: `the old node: ${NODE}`, new: `the new one: ${NODE}` },
    flags: OVERRIDE,
    question: (old, successor) => `${old} leaves the cluster for good, and ${successor} takes its name.`,
    departure: 'replace',
    waits: true,
    command: ([old = '', successor = '']) => ({ verb: 'replace', old, new: successor }),
  },
}
