/** Runs real WireGuard in an empty network namespace. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'

const run = promisify(execFile)

it('a machine sends the handshakes that discover its public UDP port from WireGuard’s own listening port', async () => {
  const name = `mb${process.pid.toString(36)}`
  const program = [process.execPath, `${import.meta.dirname}/lone-mesh.ts`, name]
  const { stdout } = await run('unshare', ['--net', ...program])
  expect(JSON.parse(stdout)).toEqual({
    port: 51_871,
    isMeant: true,
    isThere: true,
    counted: 2,
    seen: 0,
    isLeft: false,
    left: 2,
    isServiceLed: true,
    isMarked: true,
    isSoonRestored: true,
    isAheadOfVpn: true,
    rulesLeft: 0,
    isRenamed: true,
  })
})
