package disque;

/**
 * States the type of a task's result, as in {@code record Ship(long order) implements Returns<Label>}.
 *
 * @param <R> the type of the result
 */
public interface Returns<R> {}
