/**
 * The entry point. It loads only the part of muster that the command line needs. The parts are bundled separately
 * (scripts/bundle.ts).
 */
import { setDefaultAutoSelectFamilyAttemptTimeout } from 'node:net'
import manifest from '../package.json' with { type: 'json' }
import { isOverviewRequest, stripLeadingClusterOptions } from './cli/framework/argv.ts'

// For dual-stack hosts, Node abandons each connection attempt after 250 ms by default. That is too short for satellite
// and intercontinental links.
setDefaultAutoSelectFamilyAttemptTimeout(2_000)

// The Git commit of this build. scripts/bundle.ts inlines it, and in a checkout scripts/muster sets the variable.
const commit = process.env.MUSTER_COMMIT
const buildVersion = commit ? `${manifest.version}+${commit}` : manifest.version

const argv = process.argv.slice(2)
const { runCommand } = await importEntryPoint()
process.exitCode = await runCommand(argv, buildVersion)

function importEntryPoint() {
  const [command = ''] = stripLeadingClusterOptions(argv)
  if (command === 'up') return import('./cli/daemon.ts')

  const isQuickCommand = isOverviewRequest(argv) || ['status', 'version', '--version', '-V'].includes(command)
  return isQuickCommand ? import('./cli/quick.ts') : import('./cli/command.ts')
}
