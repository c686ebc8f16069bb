/** `npm run test:boot`: apart from the other tests, for it emulates whole machines and takes minutes. */
import { defineConfig } from 'vitest/config'

const scale = process.env.MUSTER_BOOT
const isNamed = process.argv.some((word) => /from-(zero|blank)|built-|story/.test(word))

export default defineConfig({
  test: {
    root: '.',
    include: ['test/boot/**/*.test.ts'],
    // They take up to an hour each.
    exclude:
      scale === 'all' || isNamed
        ? []
        : ['test/boot/from-{zero,blank}.test.ts', 'test/boot/{built-*,story}.test.ts'],
    globalSetup: 'test/boot/packages.ts',
    fileParallelism: false,
    testTimeout: 900_000,
    hookTimeout: 900_000,
  },
})
