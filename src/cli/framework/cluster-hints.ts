/** Adds `--cluster NAME` to suggested commands, so that a pasted hint addresses the same cluster (rule 24). */

/** Matches the start of each suggested command that works with `--cluster`. */
const REMOTE_COMMAND_PATTERN =
  /`muster (?=(?:status|top|history|node|rollout|lock|act (?:list|break|output)|run --all|app|volume|level|snapshot(?! import)|logs|events|upgrade|k[03]s|operator(?! new| public)|token (?:pin|rotate)|config (?:apply|edit|set|unset|add|remove|print --plan)|recover|support|shutdown|kubeconfig|kubectl|forward|dashboard)\b)/g

/** Matches a command that the user is told to type on a particular machine, where no contexts are configured. */
const LOCAL_COMMAND_PATTERN =
  /^`[^`]*` (?:on (?!a server\b)|there\b)|^`muster (?:operator|node) list[^`]*` on /

export const withClusterOption = (text: string, cluster: string | null): string =>
  cluster === null
    ? text
    : text
        .replace(REMOTE_COMMAND_PATTERN, (commandPrefix, offset: number) =>
          LOCAL_COMMAND_PATTERN.test(text.slice(offset))
            ? commandPrefix
            : `${commandPrefix}--cluster ${cluster} `,
        )
        .replace(/(`muster --cluster [^`]*`) on a server(?! that)/g, '$1')
