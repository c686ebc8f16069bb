import { execa } from 'execa'

/** Makes every attempt of a process to open a file or socket fail with EMFILE, until `work` has finished. */
export async function withoutFileDescriptors(
  pid: number | undefined,
  work: () => Promise<unknown>,
): Promise<void> {
  const prlimit = (...args: readonly string[]) => execa('prlimit', [`--pid=${pid}`, ...args])
  const { stdout: limit } = await prlimit('--nofile', '--noheadings', '--raw', '--output=SOFT')
  await prlimit('--nofile=3:')
  try {
    await work()
  } finally {
    await prlimit(`--nofile=${limit}:`)
  }
}
