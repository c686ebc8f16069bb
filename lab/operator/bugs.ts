/** Recognises bugs of muster in the output of commands and in the logs of daemons. */
import type { LabHost } from '../machines/host.ts'

/** Matches signs of a bug, including a daemon's internal error response and a line of a stack trace. */
export const BUG = /bug in muster|the daemon failed to answer|^\s+at .*muster[\w-]*\.[cm]js:\d+/m
const FAILED = /bug in muster|"event":"(core\.failed|daemon\.rejection)"|"how":"failed"/

/** Returns the first internal error that each daemon has logged. */
export const loggedFailures = (hosts: readonly LabHost[]): string[] =>
  hosts.flatMap((host) => {
    const lines = host.log().split('\n')
    const line = lines.find((each) => FAILED.test(each))
    return line === undefined ? [] : [`${host.name} logged ${line}`]
  })
