/**
 * The program: the command, whose verb `up` is the daemon. The two share no file of the bundle (scripts/bundle.ts). What a
 * node is made of stands in host/daemon.ts.
 */
import { setDefaultAutoSelectFamilyAttemptTimeout } from 'node:net'
import manifest from '../package.json' with { type: 'json' }
import { fromSubcommandOn } from './cli/framework/argv.ts'

// Of a name with IPv4 and IPv6 Node gives up each address after 250 ms. Over a satellite, or between continents, none
// has answered by then, and the name was never reached.
setDefaultAutoSelectFamilyAttemptTimeout(2_000)

// scripts/bundle.ts writes the commit in here; in a checkout scripts/muster sets it.
const commit = process.env.MUSTER_COMMIT
const build = commit ? `${manifest.version}+${commit}` : manifest.version

const argv = process.argv.slice(2)
const { runCommand } = await (fromSubcommandOn(argv)[0] === 'up'
  ? import('./cli/daemon.ts')
  : import('./cli/command.ts'))
process.exitCode = await runCommand(argv, build)
