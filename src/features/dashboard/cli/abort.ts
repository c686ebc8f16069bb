/** Ctrl-C also ends running actions, or an image that takes minutes to make would still be rolled out. */
import type { Context } from '../../../cli/framework/context.ts'

export const abortedBy = (context: Context, leaving: AbortSignal): Context => ({
  ...context,
  connect(options) {
    const client = context.connect(options)
    return {
      ...client,
      image: (wanted) => client.image(wanted, leaving),
      async order(command, by) {
        leaving.throwIfAborted()
        return await client.order(command, by)
      },
    }
  },
})
