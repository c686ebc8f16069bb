/** Lists the built-in CLI commands. The modules in src/features register their own commands. */

import type { Command } from 'commander'
import { CLI_FEATURES } from '../features/cli.ts'
import { connectToDaemon } from '../host/api/client.ts'
import { type CommandLoaders, createContext } from './framework/context.ts'
import { buildProgram, runCli } from './framework/program.ts'
import { readOperatorKey } from './operator/operator-key.ts'
import { type Io, processIo } from './terminal/io.ts'

/** Within a help group, the commands appear in this order. */
const COMMANDS: CommandLoaders = {
  up: async () => (await import('./up.ts')).addUp,
  status: async () => (await import('./status/status.ts')).addStatus,
  top: async () => (await import('./top/top.ts')).addTop,
  doctor: async () => (await import('./doctor.ts')).addDoctor,
  token: async () => (await import('./token/token.ts')).addToken,
  config: async () => (await import('./config/config.ts')).addConfig,
  node: async () => (await import('./node/node.ts')).addNode,
  run: async () => (await import('./run.ts')).addRun,
  lock: async () => (await import('./lock.ts')).addLock,
  rollout: async () => (await import('./rollout/rollout.ts')).addRollout,
  upgrade: async () => (await import('./rollout/upgrade.ts')).addUpgrade,
  level: async () => (await import('./level.ts')).addLevel,
  k3s: async () => (await import('./k3s.ts')).addK3s,
  k0s: async () => (await import('./k3s.ts')).addK0s,
  image: async () => (await import('./image/image.ts')).addImage,
  'user-data': async () => (await import('./user-data.ts')).addUserData,
  operator: async () => (await import('./operator/operator.ts')).addOperator,
  context: async () => (await import('./sites/context.ts')).addContext,
  sites: async () => (await import('./sites/sites.ts')).addSites,
  history: async () => (await import('./history.ts')).addHistory,
  logs: async () => (await import('./logs.ts')).addLogs,
  rendezvous: async () => (await import('./rendezvous.ts')).addRendezvous,
  support: async () => (await import('./support.ts')).addSupport,
  boot: async () => (await import('./boot.ts')).addBoot,
  adopt: async () => (await import('./adopt.ts')).addAdopt,
  reset: async () => (await import('./reset.ts')).addReset,
  recover: async () => (await import('./recover.ts')).addRecover,
  version: async () => (await import('./version.ts')).addVersion,
  'kairos-provider': async () => (await import('./kairos-provider.ts')).addKairosProvider,
  'cloud-config': async () => (await import('./cloud-config.ts')).addCloudConfig,
  screen: async () => (await import('./screen/screen.ts')).addScreen,
  completion: async () => (await import('./completion/completion.ts')).addCompletion,
}

const DAEMON_ACCESS = { connectTo: connectToDaemon, readOperatorKey }

export const runCommand = (argv: readonly string[], version: string, io: Io = processIo()): Promise<number> =>
  runCli(COMMANDS, argv, version, io, DAEMON_ACCESS, CLI_FEATURES)

/** Builds the full command tree, from which completion scripts and man pages are generated. */
export const buildFullProgram = (version: string, io: Io): Promise<Command> =>
  buildProgram(
    createContext(io, version, DAEMON_ACCESS, () => undefined, CLI_FEATURES),
    COMMANDS,
  )

/** Returns the rows of `muster help`, except for `help` itself. */
export async function listCommands(): Promise<{ term: string; summary: string; group: string }[]> {
  const program = await buildFullProgram('', processIo())
  const help = program.createHelp()
  return help
    .visibleCommands(program)
    .filter((command) => command.name() !== 'help')
    .map((command) => ({
      term: help.subcommandTerm(command),
      summary: help.subcommandDescription(command),
      group: command.helpGroup(),
    }))
}
