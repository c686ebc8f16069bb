/**
 * Chooses a verb's cluster: `--cluster` or `--socket`, else MUSTER_CLUSTER, MUSTER_SOCKET, `muster context
 * use`, and last the daemon here.
 */
import { existsSync } from 'node:fs'
import type { Command } from 'commander'
import { shellWord } from '../../core/base/shell-quoted.ts'
import type { Context, SocketOption } from '../framework/context.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import { nearest } from '../framework/nearest.ts'
import { contextsPath } from './contexts-path.ts'

/**
 * For this machine only. If environment or `muster context use` choose a cluster, `always` ignores that, and
 * `never` refuses: the user may mean a machine there.
 */
const LOCAL_SUBCOMMANDS: Readonly<Record<string, 'always' | 'never'>> = {
  up: 'always',
  doctor: 'always',
  adopt: 'never',
  reset: 'never',
  run: 'never',
  'bundle load': 'never',
  'bundle fetch': 'never',
}

export async function chooseCluster(
  verb: Command,
  named: string | undefined,
  context: Context,
): Promise<void> {
  const path = pathOf(verb)
  const asksDaemon = verb.options.some(({ long }) => long === '--socket')
  const { socket } = verb.opts<SocketOption>()
  const { env } = context.io
  // `muster run --all` is about the cluster.
  const here = verb.getOptionValue('all') === true ? undefined : LOCAL_SUBCOMMANDS[path]
  if (named !== undefined && (!asksDaemon || here !== undefined)) {
    throw new UsageError(
      `\`muster ${path}\` only works on the machine where you type it, not with --cluster`,
      'leave --cluster out, or log in to the machine that you mean',
    )
  }
  if (named !== undefined && socket !== undefined)
    throw new UsageError('--cluster and --socket contradict each other', 'use one of them')
  if (!asksDaemon || socket !== undefined || here === 'always') return
  const file = contextsPath(context.io)
  const asked = named ?? (env.MUSTER_CLUSTER || undefined)
  if (asked === undefined && (env.MUSTER_SOCKET || !existsSync(file))) return
  // Most verbs are for this machine.
  const { CONTEXT_NAME, readContexts } = await import('./contexts-file.ts')
  const { all, current, faulty } = readContexts(file)
  const name = asked ?? current
  if (name === null) return
  if (here === 'never') {
    throw new UsageError(
      `\`muster ${path}\` only works on the machine where you type it, and the cluster ${name} is chosen`,
      named === undefined && env.MUSTER_CLUSTER
        ? 'log in to the machine that you mean; for this one, unset MUSTER_CLUSTER'
        : 'log in to the machine that you mean; for this one, first run `muster context use` without a name',
    )
  }
  const site = all.get(name)
  if (site === undefined) {
    // A name that the file cannot have may be the one that was meant.
    const [misnamed] = [...faulty].filter(([each]) => !CONTEXT_NAME.test(each))
    throw (
      faulty.get(name) ??
      misnamed?.[1] ??
      new UsageError(
        `${file} has no cluster ${name}`,
        all.size === 0
          ? '`muster context add NAME ADDRESS --key FILE` adds it'
          : nearest(name, [...all.keys()], 'clusters'),
      )
    )
  }
  // As `muster image build` leaves it. Whoever answered would be called a stranger.
  if (Object.keys(site.members).length === 0) {
    const add = ['muster context add', name, ...site.addresses.map(shellWord), '--key', shellWord(site.key)]
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      `this computer knows no machine of ${name} yet`,
      `\`muster image serve\` adds those that it installs; if they run already: \`${add.join(' ')}\``,
    )
  }
  const { remoteClusterOf } = await import('./remote-cluster.ts')
  context.useRemoteCluster(remoteClusterOf(name, site, file))
}

function pathOf(verb: Command): string {
  const above = verb.parent
  return above === null || above.parent === null ? verb.name() : `${pathOf(above)} ${verb.name()}`
}
