/** Runs `agent-provider-muster` on this machine. */

import { runProgram } from '../../host/base/run-program.ts'
import { answerEvent } from './provider.ts'

/** Handles one plugin event, and returns the JSON response for kairos-agent. */
export async function answerKairos(event: string, text: string, version: string): Promise<string> {
  const response = await answerEvent(event, text, {
    root: '/',
    // The agent-provider-muster script sets MUSTER_LAUNCHER to the path of the muster command next to it.
    musterPath: process.env.MUSTER_LAUNCHER ?? '/usr/local/bin/muster',
    version,
    run: async (binary, args) =>
      // Discard the output, because stdout is reserved for the plugin's response.
      (await runProgram(binary, args, { stdio: 'ignore' })).exitCode ?? -1,
  })
  return JSON.stringify(response)
}
