import static org.apache.spark.sql.avro.functions.from_avro;
import static org.apache.spark.sql.functions.expr;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.apache.spark.sql.SparkSession;
import org.apache.spark.sql.streaming.Trigger;

/** Runs one command for each line of input, whose words are separated by tabs, and prints `ok` or the error. */
public class Engine {
    public static void main(String[] arguments) throws Exception {
        SparkSession spark = SparkSession.builder().master("local[2]").getOrCreate();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            try {
                run(spark, line.split("\t"));
                System.out.println("ok");
            } catch (Exception error) {
                error.printStackTrace();
                System.out.println(error.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    static void run(SparkSession spark, String[] words) throws Exception {
        switch (words[0]) {
            case "sql" -> spark.sql(words[1]).collect();
            case "save" -> spark.sql(words[1]).coalesce(1).write().mode("overwrite").parquet(words[2]);
            case "load" -> spark.read().format("iceberg").load(words[1]).createOrReplaceTempView(words[2]);
            // BOOTSTRAP TOPIC SCHEMA TABLE CHECKPOINT
            case "stream" -> spark.readStream().format("kafka")
                .option("kafka.bootstrap.servers", words[1])
                .option("subscribe", words[2])
                .option("startingOffsets", "earliest")
                .load()
                .withColumn("decoded", from_avro(expr("substring(value, 6)"), words[3]))
                .select("decoded.*", "partition", "offset", "timestamp", "key")
                .writeStream().format("iceberg")
                .trigger(Trigger.AvailableNow())
                .option("checkpointLocation", words[5])
                .toTable(words[4])
                .awaitTermination();
            default -> throw new IllegalArgumentException(words[0]);
        }
    }
}
