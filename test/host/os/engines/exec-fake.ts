/**
 * Implements the `exec` engine contract (docs/operating-systems.md) on a file with two slots. The extra `boot` command
 * simulates a reboot and prints the running version.
 */
import { readFileSync, writeFileSync } from 'node:fs'

interface State {
  booted: 'A' | 'B'
  next: 'A' | 'B'
  once: 'A' | 'B' | null
  slots: Record<'A' | 'B', { digest: string | null; version: string }>
  failed: string | null
}

const [, , path = '', command = ''] = process.argv
const state = JSON.parse(readFileSync(path, 'utf8')) as State
const request = command === 'boot' ? {} : (JSON.parse(readFileSync(0, 'utf8')) as Record<string, string>)
const other = state.booted === 'A' ? 'B' : 'A'

function answer(): object {
  switch (command) {
    case 'status':
      return {
        booted: { slot: state.booted },
        next: { slot: state.once ?? state.next, once: state.once !== null },
        slots: (['A', 'B'] as const).map((slot) => ({ slot, ...state.slots[slot], state: 'good' })),
        fallback: state.failed === null ? null : { reason: 'died', evidence: state.failed },
      }
    case 'stage':
      state.slots[other] = { digest: request.digest ?? null, version: request.version ?? '' }
      return { slot: other }
    case 'arm':
      state.failed = null
      state.once = request.slot === 'A' ? 'A' : 'B'
      return {}
    case 'confirm':
      state.next = state.booted
      return {}
    case 'rollback':
      state.next = request.from === 'A' ? 'A' : 'B'
      state.once = null
      return {}
    case 'boot': {
      const tried = state.once ?? state.next
      state.once = null
      if (state.slots[tried].version === 'dies') state.failed = 'the watchdog ended it'
      else state.booted = tried
      return { version: state.slots[state.booted].version }
    }
    default:
      process.exit(2)
  }
}

const output = answer()
writeFileSync(path, JSON.stringify(state))
console.log(JSON.stringify(output))
