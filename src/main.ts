/**
 * The entry point. `muster up` loads the daemon (host/daemon.ts), and all other commands load the CLI. The two are
 * bundled separately (scripts/bundle.ts).
 */
import { setDefaultAutoSelectFamilyAttemptTimeout } from 'node:net'
import manifest from '../package.json' with { type: 'json' }
import { fromSubcommandOn } from './cli/framework/argv.ts'

// For dual-stack hosts, Node abandons each connection attempt after 250 ms by default. That is too short for satellite
// and intercontinental links.
setDefaultAutoSelectFamilyAttemptTimeout(2_000)

// The Git commit of this build. scripts/bundle.ts inlines it, and in a checkout scripts/muster sets the variable.
const commit = process.env.MUSTER_COMMIT
const build = commit ? `${manifest.version}+${commit}` : manifest.version

const argv = process.argv.slice(2)
const { runCommand } = await (fromSubcommandOn(argv)[0] === 'up'
  ? import('./cli/daemon.ts')
  : import('./cli/command.ts'))
process.exitCode = await runCommand(argv, build)
